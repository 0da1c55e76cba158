"""raftd: a Raft consensus daemon with high availability for systemd services."""

__version__ = "0.8.0"
