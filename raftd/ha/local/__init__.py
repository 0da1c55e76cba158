"""The sets of this host. Nothing here knows about the cluster."""
