"""Leases, sessions and locks."""
