"""The commands of raftctl, in the groups of `raftctl --help`. Each is imported on demand."""
