"""Why the leader changed or a service moved, from the members' records and the store's history."""
