"""The commands of raftctl, one module for each command group. Modules are imported on demand."""
