"""One running node: everything between the Raft algorithm and the client API.

raftd.raft does no IO. This package connects it to the disk, the network and the state machine, and
turns client requests into log entries and reads. Clients reach it only through raftd.api.

Start with node.py, which creates all components, then read core.py and loop.py.
docs/design/traces.md follows a write through the code.

The main loop:
    node.py       `Node`: creates the components and delegates calls to them
    core.py       `Core`: the settings and objects that all components share
    start.py      opens the data directory and the state machine
    algorithm.py  wraps `Raft`, so that each call schedules the loop
    loop.py       carries out the algorithm's updates: sends, saves and applies
    saver.py      writes the log to disk, with group commit

Health and time:
    health.py     disk and state problems, and whether this node may be the leader
    lag.py        how long this node has been unable to apply or commit entries
    commit_history.py  what the cluster had committed five seconds ago
    backoff.py    keeps a leader that has failed from being reelected too soon
    clock.py      wall-clock time according to a majority of the voters
    timings.py    latency histograms for the metrics

Subpackages:
    requests/     client writes, reads and keep-alives, and their forwarding to the leader
    sessions/     session leases, which a majority renews without the leader
    applying/     applies committed entries; takes, sends and installs snapshots
    space/        the reserve of disk space, and the refusal of puts that would use it
    integrity/    finds corruption in the log and the snapshot, and repairs it
    peers/        messages between nodes, and which senders are accepted
    keys/         members' own keys: trust, join tokens and key rotation
    admin/        status, membership changes, leadership transfers and the leader's periodic work
    diagnosis/    findings about this node and the other members
    events/       the record of elections, restarts and disk problems, for `raftctl explain`
"""
