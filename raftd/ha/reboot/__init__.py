"""The parts of `raftctl reboot` and `raftctl restart`, which act on one host at a time."""
