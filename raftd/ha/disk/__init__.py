"""Replicated disks: DRBD 8.4 copies the blocks, and raftd decides which copy may be used.

The rules are in raftd.workloads.disk_rules. This package applies them on one host.

    main       the program for DRBD's handlers, raftd-disk@ and raftd-replica@
    replica    the replica daemon: attaches, reconnects, reports, and resolves frozen I/O
    release    kills the users of a disk, and unmounts or abandons it
    store      reads and writes the record
    survey     reads the records of all disks
    clock      the time, for all of these modules
    copy       this host's settings and runtime files, and DRBD's state
    drbd       DRBD's commands, metadata and resource file
    directory  the mount point: its unit, and the import of its files
    devices    the checks of a backing device
    adding     `raftctl disks add`
    choosing   `raftctl disks use`, `discard` and `remove`
"""
