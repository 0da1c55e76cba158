"""Each node's record of elections, restarts and disk problems, for `raftctl explain`.

A node records only what it has observed itself. raftctl.diagnosis.explain draws conclusions from
all records.
"""
