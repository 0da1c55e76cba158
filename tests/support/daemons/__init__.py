"""Starts real nodes and clusters on loopback, and calls them."""
