"""The etcd port: serves etcd's v3 API over gRPC and JSON, for clients such as Patroni and etcdctl.

This package only translates. raftd.http handles the connections, and raftd.api does the work.

A request takes this path:

1. `Port` (port.py) receives an HTTP exchange, looks up its `Method` (methods.py), and wraps it in a
   `GrpcCall` or a `JsonCall`.
2. `Callers` (callers.py) identifies the client by its token, or else by its connection.
3. `Call` (call.py) reads and decodes the request. A large write first waits at the `Gate`.
4. The method's handler calls raftd.api and replies. `status_of` maps an exception to etcd's error.

Modules by job:

    Dispatch      port, port_interface, method, methods, call, gate (limits concurrent large writes)
    Wire formats  grpc, gateway (JSON), json_form, messages (protobuf classes), status (errors)
    Access        admission (TLS and the client list), callers (tokens), auth (logins),
                  attempts (rate limit for passwords)
    Keys          kv (handlers), operations (requests), responses, fast_path,
                  streaming (responses too large for memory), page_queue (their order)
    Watches       watch, events
    Leases        leases, locks (the Lock and Election services), lock_guard
    Monitoring    cluster (members and status), health, metrics, port_checks
    Snapshots     snapshots (handler), snapshot_file, bbolt (etcd's file formats)

Clients match etcd's errors by code and exact text, so never reword an error that imitates etcd.
raftd's own error texts start with "raftd:". In this package, an *anonymous* client has not
authenticated yet.
"""
