"""Running agents of 0.2.0 to 0.4.0 import this module when a set gains an address."""

from raftd.ha.address.main import main

__all__ = ["main"]
