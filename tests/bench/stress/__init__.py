"""The stress benchmark: short leases under every kind of client load, and on bad disks."""
