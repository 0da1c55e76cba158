"""Cluster administration: status, membership, leadership, and the leader's periodic work."""
