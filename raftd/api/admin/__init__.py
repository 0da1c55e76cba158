"""Cluster administration: leadership, membership, the log and backups."""
