"""The records under raftd/ in the store, and the rules that raftd.ha and the node apply to them.

This package does no IO, reads no clock, and needs no library except msgspec.

    keys            the names of all keys
    stored_json     decodes their values
    status          the status that a host publishes in the queue for a unit's lock
    services        that queue, the rule that chooses the holder, and the records of holds and moves
    run_notes       the starts and stops of a set that the record of its last move does not show
    drain_notes     why a node is drained
    agents          the report that each agent publishes about its set
    fact_codes      the warnings in that report, their findings, and whether they can be muted
    plain_warnings  the same warnings in the form that raftd 0.7 reads and writes
    condition       whether a set is available, derived from the queue and the reports
    preferences     preferred hosts and failback
    set_records     what a set needs, and which host has its data
    vetoes          the rules by which a host compares its setup with that record
    disks           the records of replicated disks, and the state of each copy
    disk_rules      which copy of a replicated disk may be used
    disk_users      which replicated disks a service must not start without
    jobs            the runs of `raftctl once`
    reboots         the turn to reboot
    finding_codes   the severity, the subject and the effects of each kind of finding
    mutes           the warnings that an administrator has accepted
    clocks          the time on which a majority of the members agree
"""
