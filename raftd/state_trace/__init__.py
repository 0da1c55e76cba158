"""State traces: the algorithm's events as lines of JSON, for checks against a formal specification.

Events and fields are those of etcd-io/raft's state_trace.go, as its tla/Traceetcdraft.tla reads
them: https://github.com/etcd-io/raft/tree/main/tla. To write a trace, use `traced.TracedRaft`
instead of `Raft`. Otherwise nothing of this package runs.

The trace differs from what raftd does where the specification is different:

* It begins with an entry 1 of term 1 that contains the first members. Indexes in the trace are
  therefore one higher than in raftd's log.
* It has no pre-vote. A pre-candidate is a follower. A term that was learned from the response to a
  pre-vote appears with the next message, or as elections whose messages nobody received.
* Messages that a server ignores are left out, as if they were lost: a request for a vote while
  there is a leader, or a response that came too late, or confirms nothing new.
* There is a "Ready" when messages are sent, and when what they refer to is saved. If the node was
  killed after a save, but before it could write that line, it does so at its next start.
* After a restart, the commit index is that of the last "Ready".

In the specification only a leader commits first. For this reason, a leader that writes a trace
gives no promises (raftd.raft.promises), which have a model of their own in tests/simulation/model.

Some of what raftd does is missing in the specification. It rejects a trace from there on:

* a snapshot for a server that has a log, and joint configurations;
* a term that a leader learned from a server which knows it only from a pre-vote;
* an AppendEntries that begins before the receiver's commit index, as happens when messages were
  lost or reordered: etcd responds with its commit index, and ignores the entries;
* a server that is killed after it has saved some of its newest entries, but not all, or a leader
  that is killed after it has sent entries but before it has saved them (thesis 10.2.1): in the
  specification, a "Ready" saves everything.
"""
