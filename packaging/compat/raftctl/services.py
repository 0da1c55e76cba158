"""Running commands of 0.2.0 to 0.4.0 import this module when their node has stopped."""

from raftd.ha.systemd.services import finding

__all__ = ["finding"]
