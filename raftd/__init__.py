"""raftd: a high-availability cluster manager with a Raft-replicated key-value store."""

__version__ = "0.6.0"
