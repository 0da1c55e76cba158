"""Scripted scenarios that random faults would need hundreds of seeds to reach.

Each module lists its stories by name in `ALL`. raftd keeps its guarantees in each story, and the
mutations that refer to the story show that a simpler rule would not. To see a story's trace, run
`python -m tests.simulation --story NAME`.
"""
