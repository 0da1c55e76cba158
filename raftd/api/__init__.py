"""The node's internal API: typed calls on the cluster, shared by the servers of all protocols.

The Varlink socket, the etcd port and the metrics port reach the node only through this package.
Each call identifies its `Caller`, is checked against the access rules and limits, and fails with an
exception from raftd.errors. Start with api.py, which assembles the parts, then read base/access.py
and kv/store.py. To follow a lock, read leases.py, renewer.py and locks.py in leases/.

base/
    access, rights                      who may do what
    limits, pending_result              bounds on parameters and memory, and the result of a call
    budget, poller                      fair sharing of a listener among its connections
kv/
    store, intervals                    reads and writes, by prefix and by etcd's key ranges
    validation, proposals, own_writes   checking a command, proposing it, reading it back
    watches, watch_index, revisions     watches, and the fan-out of changes to them
    trimming                            erasing the history on request
    endpoints                           what remote clients need to choose a node
leases/
    leases, lease_finder, ttls          granting, renewing and revoking leases
    remote_leases, renewal              etcd's lease calls, and the retries of a keep-alive
    sessions, renewer, session_files    leases that the node renews for a local client
    locks, lock_queue, waiters          lock queues
auth/
    clients, client_list                                accounts and their rights
    logins, login_queue, recent_logins, password_hash   passwords and tokens
    publishing, lost_runs                               what each node announces to the others
    bundle                                              the CAs that etcd clients must trust
admin/
    cluster, members, keys              leadership, log, snapshots, membership and TLS keys
    exports, barrier                    a copy of all keys, and the read barrier before a backup
diagnosis/                              findings and readiness, starting with health
metrics/                                Prometheus metrics
"""
