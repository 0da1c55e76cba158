"""The agent, `raftctl elect`, which runs a set of systemd units on at most one host at a time.

Each host that may run the set has one agent process, and all of them queue for the same lock. The
holder of the lock runs the set, and the others are standbys. The process starts in `main`, but read
`states` first: it defines the state machine. Four classes, each in its own module, do most work:

* `Election` is the main loop. It drives the state machine, and implements the states that do not
  start or run the set: joining the queue, standing by, maintenance mode and stopping.
* `HolderStates` implements the holder's states, from CLAIMING to RESTARTING, and decides when to
  give the set up. `Election` creates a new one each time the host queues. `clearance` prepares the
  start for it, `holder_health` applies the health check, and `switchover` yields to a better host.
* `Agent` owns the long-lived components and the operations that both of those classes need, such
  as stopping the set. It stores the current state, but never chooses the next one.
* `Tenure` owns the lease, and the deadline by which the set must have stopped. It opens and closes
  the start guard and arms the fence, but starts and stops no unit. `tenure_states` has its states.

The methods of the states interleave reads, decisions and actions, because they make a call only
when they need its result. Only `states`, `tenure_states`, `decisions` and `eligibility` are free of
I/O. The other modules fall into these groups:

* **Eligibility.** `start_blockers` finds what would prevent a start, such as an address that is one
  of the `member_addresses`. `eligibility` records failures, and `standby_recovery` makes a failed
  host eligible again. `recorded_set` compares the `own_setup` with the set's record, and commits
  and releases this host's claim. `check_history` remembers failed health checks.
* **The cluster.** `queue` makes all calls to the node, and `lock` adapts the client library for it.
  `reporting` publishes the agent's report. The agents of one host share the results of their
  polling through `shared_queries`. `node_search` finds the node, and `call_log` logs failed calls.
  `inspection` adds local data and unreachable addresses to the report, and `uptime` adds when the
  set was in service. `former_locks` releases the locks of units that have left the set.
* **Placement.** `maintenance_mode` keeps a set on its host, and `failback` brings it back.
  `flapping` slows down the moves that a health check causes. `remote_hold` outlasts a restore.
  `stop_request` keeps a set stopped on all hosts, and `spreading` chooses the standby in a drain.
  `isolation` gives up a failing set although the local node cannot write, with `standby_calls`.
* **Settings.** `valid_settings` keeps the last valid settings when the file becomes invalid.

raftd.ha.local starts and stops the units. raftd.workloads defines the records in the store, and
the rule that chooses a host.
"""
