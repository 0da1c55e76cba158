"""`raftctl elect`, the agent: runs a set of systemd units on at most one host.

Each host that may run the set waits for the same lock. The process starts in `main`, but start
reading at `states`.

    the state machine  states; election and service do each state's work, agent has what both use
    what is elected    unit, unit_set, dependencies, admission, settings
    on this host       runner (start, watch), stopper, stop_order, check, crashes, files (guard)
    containers         foreign (slices, spared stop commands), clients (docker, virsh and others)
    its system         host, systemctl, processes, turns and news (shared by its agents)
    in the cluster     queue, lock, lease_choice, holds, returning; survey is for the other commands
    between the two    tenure (until when the set may run, and the fence), tenure_states
    what others learn  fitness, recovering and obstacles (in the queue), reporting

raftd.workloads has the formats of the records, and the rule that chooses a host.
"""
