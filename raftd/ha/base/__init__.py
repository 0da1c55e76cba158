"""Errors, exit statuses and small utilities that the other folders and raftctl share."""
