"""Sets up failover on this host and undoes it, for `raftctl units add` and `raftctl units remove`.

request    Parses what the administrator asks for.
plan       Validates the request against this host's units, and lists the changes.
conflicts  Validates the plan against the cluster and the network.
adding     Applies the plan, and waits for the agent.
removing   Takes a set off this host.
own_files  Writes files, and tells them from those of an administrator.

Both commands validate before they change anything. Their steps are ordered so that the set is
guarded after each one, and so that repeating an interrupted command completes it.
"""
