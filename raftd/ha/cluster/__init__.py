"""Blocking calls to the local node, for commands and for the replica daemon."""
