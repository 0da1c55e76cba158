"""systemd's units and control groups."""
