"""Running agents of 0.2.0 to 0.4.0 import this package. The code is in raftd.ha.address."""
