"""Interprets what the nodes report, for the monitoring commands."""
