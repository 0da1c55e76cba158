"""Running agents of 0.4.0 import this module when a set gains an address."""

from raftd.ha.address.interface import problem_with

__all__ = ["problem_with"]
