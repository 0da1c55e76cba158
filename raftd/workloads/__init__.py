"""What is stored under raftd/, and the rules that judge it, for both raftctl and the daemon.

Nothing here does IO or reads a clock, and it needs only the standard library.

    keys          the names of all keys
    status        what a host says about itself in the queue of a unit's lock
    services      the queue of a unit's lock, who should have it, holds and moves
    agents        what each agent says about its set
    condition     whether a set serves, from both of these
    preferences   which host comes first, and when a set returns to it
    disks         the records of replicated disks, and the state of each copy
    disk_rules    which copy of a replicated disk may be used
    jobs          the runs of `raftctl once`
    reboots       the turn to reboot
    clocks        the time on which most members agree
"""
