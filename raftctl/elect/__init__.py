"""`raftctl elect`, the agent: runs a set of systemd units on at most one host.

Each host that may run the set waits for the same lock. Start reading at `election`.

    the main loop      election, service (with the lock), agent (what both use)
    what is elected    unit, unit_set, admission, settings
    on this host       runner (start, watch, stop), check, files (the start guard), host
    in the cluster     queue, candidates, holds, records; survey is for the other commands
    between the two    tenure (until when the set may run), fitness (what other hosts are told)
"""
