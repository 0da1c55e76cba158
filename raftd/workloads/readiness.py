"""The reason in a member's status by which nodes and raftctl recognize lost data files."""

DATA_LOST = "has lost its data files"
"""The only value of `why_not_spare` with which a node keeps working, until its next restart."""
