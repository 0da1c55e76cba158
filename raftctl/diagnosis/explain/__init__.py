"""Explains leader changes and service moves from the members' events and the store's history."""
