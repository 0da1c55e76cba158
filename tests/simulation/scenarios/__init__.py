"""The clients and special situations that a seed can add to a run, each with its own checks.

simulator/plan.py decides which seeds get which scenarios.
"""
