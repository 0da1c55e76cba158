"""Jobs that run once for the whole cluster. raftd.workloads.jobs defines the records and rules."""
