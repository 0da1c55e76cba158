"""Commands that show and explain the health of the cluster."""
