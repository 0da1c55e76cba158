"""Keeps enough disk space for deleting keys and taking a snapshot, whatever clients put.

Each node measures its own room. The leader collects the results, and refuses clients' puts before
they enter the log while the voters that work and have room are no majority. The state machine
knows nothing of this, so all nodes still apply every entry in the same way.

    reserve.py    how large the reserve is, and how much room is left beyond it
    gauge.py      measures this node's room, and frees space when little is left
    puts.py       what a command may cost, and how much of the reserve it may use
    ledger.py     the voters' room, less the writes that their measurements do not include
    survey.py     asks the voters for their room, and judges whether they help to commit
    updates.py    small puts that replace a key, which a full store still admits
    guard.py      `SpaceGuard`: admits, delays or refuses writes
    warnings.py   the findings `store-full` and `disk-low`
"""
