"""Deliberate bugs, by subject. mutations.py injects them one at a time."""
