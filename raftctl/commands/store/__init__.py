"""Commands for keys, locks, the Raft log and snapshots."""
