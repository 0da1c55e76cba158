"""Jobs that run once for the whole cluster. raftd.workloads.jobs has their records and rules."""
