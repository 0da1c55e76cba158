"""Reads, writes and watches of keys."""
