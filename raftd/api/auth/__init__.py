"""The accounts, passwords and login tokens of remote clients."""
