"""Finds corruption in a running node's log and snapshot, and repairs it.

Corruption on disk does not disturb a running node, but its next start would fail.

    monitor.py     `Integrity`: verifies the files, tracks the damage, and reports it
    comparison.py  `Comparison`: asks the other members whether the state is right
    repair.py      `Repair`: replaces the corrupt files with a snapshot of the state

raftd.storage.verification has the checks themselves.
"""
