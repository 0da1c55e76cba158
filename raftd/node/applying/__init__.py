"""Applies committed entries to the state machine, and manages its snapshots and checkpoints."""
