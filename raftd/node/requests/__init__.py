"""Handles clients' writes, reads and keep-alives, and forwards them to the leader if necessary."""
