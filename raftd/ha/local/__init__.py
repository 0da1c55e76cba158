"""The sets of this host. Nothing here knows about the cluster.

* **The set.** `runner` finds, starts and watches the units, `set_state` has their last known
  states, and `dependencies` finds what they require. `admission` refuses unsafe sets. `settings`
  reads the unit's TOML file, and `set_files` reads and saves the sets without blocking.
* **Stopping.** `stopper` stops or kills the set, and `stop_order` resolves deadlocks at shutdown.
* **Containers.** `clients` finds commands such as `docker run`, and `external_workloads` checks
  that their containers stop with the set.
* **Health.** `check` runs the health check with `probes`, and `crashes` detects crash loops.
  `settings_review` finds settings that weaken a check. `notifications` runs the notify command.
  `preflight` tests a standby, and `contained` kills whatever that test leaves behind.
* **The host.** `host` wraps the clock, signals and threads, `command` runs child processes, and
  `systemctl` calls systemd. `files` manages the agent's files in /run and /etc, and `host_files`
  reads those of other programs. `turns` serializes the agents' expensive work.
"""
