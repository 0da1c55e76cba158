"""The agent, `raftctl elect`, which runs a set of systemd units on at most one host at a time.

Each host that may run the set has one agent process, and all of them queue for the same lock. The
holder of the lock runs the set, and the others are standbys. The process starts in `main`, but read
`states` first: it defines the state machine. Five classes, each in its own module, do most work:

* `Election` is the main loop. It drives the state machine, and implements the states that do not
  start or run the set: joining the queue, standing by, maintenance mode and stopping.
* `HolderStates` implements the holder's states, from CLAIMING to RESTARTING, and decides when to
  give the set up. `Election` creates a new one each time the host queues.
* `Agent` owns the long-lived components and the operations that both of those classes need, such
  as stopping the set. It stores the current state, but never chooses the next one.
* `Runner` finds, starts and watches the units through systemd. It knows nothing about the cluster.
* `Tenure` owns the lease, and the deadline by which the set must have stopped. It opens and closes
  the start guard and arms the fence, but starts and stops no unit. `tenure_states` has its states.

The other modules fall into these groups:

* **The set.** `unit` parses systemd's properties, `unit_set` finds the units of the set, and
  `dependencies` finds what they require. `admission` refuses unsafe sets. `settings` reads the
  unit's TOML file.
* **Stopping.** `stopper` stops or kills the set, and `stop_order` resolves deadlocks at shutdown.
* **Containers.** `clients` finds commands such as `docker run`, and `foreign` checks that their
  workloads stop with the set.
* **Health.** `check` runs the health check, and `crashes` detects crash loops. `obstacles` finds
  what would prevent a start. `fitness` records failures, and `recovering` makes a failed host
  eligible again. `reporting` publishes the agent's report.
* **The cluster.** `queue` makes all calls to the node, and `lock` adapts the client library for it.
  `lease_choice` chooses the TTL. `holds` implements maintenance mode, and `returning` failback.
* **The host.** `host` wraps the clock, signals and child processes, `systemctl` calls systemd, and
  `processes` reads control groups. `files` manages the files in /run and /etc. The agents of one
  host share query results through `news`, and serialize expensive work through `turns`.

`survey` is not part of the agent: other raftctl commands use it to find out where sets run.
raftd.workloads defines the records in the store, and the rule that chooses a host.
"""
