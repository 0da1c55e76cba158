"""Replicated disks: DRBD 8.4 copies the blocks, and raftd decides which copy may be used.

The rules are in raftd.workloads.disk_rules. This package applies them on one host.

    main          the program for DRBD's handlers, raftd-disk@ and raftd-replica@
    replica       the replica daemon: attaches, reconnects, reports, and resolves frozen I/O
    monitor       watches the backing device and the files for the replica daemon
    release       kills the users of a disk, and unmounts or abandons it
    nfs           takes a disk away from the kernel's NFS server
    nfs_review    compares the exports of a disk with the supported setup
    store         reads and writes the record
    survey        reads the records of all disks
    users         records which services use a disk
    clock         the time, for all of these modules
    copy          this host's settings and runtime files, and DRBD's state
    drbd          DRBD's commands, metadata and resource file
    directory     the mount point: its unit, and the import of its files
    contents      examines the files of a data directory
    devices       the checks of a backing device
    device_names  stable names for backing devices
    adding        `raftctl disks add`
    importing     `raftctl disks use --mkfs`
    separating    `raftctl disks separate`
    choosing      `raftctl disks use`, `discard` and `remove`
"""
