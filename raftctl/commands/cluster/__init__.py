"""Commands that set up and manage the members and their remote clients."""
