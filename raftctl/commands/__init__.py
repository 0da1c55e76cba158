"""The commands of raftctl, by subject. Each is imported on demand."""
