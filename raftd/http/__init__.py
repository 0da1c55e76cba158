"""An HTTP server in the daemon's event loop. Start at `Listener` and `Exchange`."""
