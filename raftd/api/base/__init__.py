"""Access rules and limits, which apply to every call."""
