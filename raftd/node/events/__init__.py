"""What each node remembers of elections, restarts and its disk, for `raftctl explain`.

A node records only what it has seen itself. raftctl.explain draws the conclusions from all records.
"""
