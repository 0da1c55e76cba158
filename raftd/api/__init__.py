"""The node's internal API: typed calls on the cluster, shared by the servers of all protocols.

The Varlink socket, the etcd port and the metrics port reach the node only through this package.
Each call identifies its `Caller`, is checked against the access rules and limits, and fails with an
exception from raftd.errors. Start with api.py, which assembles the parts, then read access.py and
store.py. To follow a lock, read leases.py, renewer.py and locks.py.

Access and limits
    access, rights                      who may do what
    limits, validation                  bounds on parameters, commands and memory
    budget, poller                      fair sharing of a listener among its connections
Keys and values
    store, intervals                    reads and writes, by prefix and by etcd's key ranges
    proposals, answer, own_writes       proposing a command, awaiting it, reading it back
    watches, audience, revisions        watches, and the fan-out of changes to them
    exports, barrier                    a copy of all keys, and the read barrier before a backup
Leases and locks
    leases, lease_finder, ttls          granting, renewing and revoking leases
    remote_leases, renewal              etcd's lease calls, and the retries of a keep-alive
    sessions, renewer, session_files    leases that the node renews for a local client
    locks, lock_queue, waiters          lock queues
Remote clients
    clients, client_list, outdated_members              accounts and their rights
    logins, login_queue, recent_logins, password_hash   passwords and tokens
    endpoints, publishing                               what each node announces to the others
Administration and monitoring
    cluster, members, keys              leadership, log, snapshots, membership and TLS keys
    health, diagnosis/, metrics/        findings, readiness and Prometheus metrics
"""
