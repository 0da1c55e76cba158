"""The table of the port's methods. `for_grpc` and `for_http` look up a method by request path."""

from __future__ import annotations

from collections.abc import Callable
from typing import NoReturn

import msgspec

from raftd.etcd import auth, cluster, health, kv, leases, locks, metrics
from raftd.etcd.call import Call
from raftd.etcd.messages import Message, pb
from raftd.etcd.method import Kind, Method
from raftd.etcd.snapshots import snapshot
from raftd.etcd.status import Failure, Grpc, GrpcStatus
from raftd.etcd.watch import watch


def _local(
    name: str, path: str, handler: Callable[[Call, Message], None], request: Message = pb.Empty
) -> Method:
    return Method(name, path, request, handler, Kind.QUICK, needs_store=False)


def _failing(name: str, path: str, outcome: GrpcStatus) -> Method:
    def fail(*_: object) -> NoReturn:
        raise Failure(outcome)

    return _local(name, path, fail)


def _missing(name: str, path: str, instead: str) -> Method:
    text = f"raftd: {name.rpartition('/')[2]} is not implemented: {instead}"
    return _failing(name, path, GrpcStatus(Grpc.UNIMPLEMENTED, text))


_COMPARED = "nodes compare their state automatically; run `raftctl status` to see the result"
METHODS = (
    Method("KV/Range", "kv/range", pb.RangeRequest, kv.get_range, Kind.QUICK),
    Method("KV/Put", "kv/put", pb.PutRequest, kv.put, Kind.QUICK, writes=True),
    Method(
        "KV/DeleteRange",
        "kv/deleterange",
        pb.DeleteRangeRequest,
        kv.delete_range,
        Kind.QUICK,
        writes=True,
    ),
    Method("KV/Txn", "kv/txn", pb.TxnRequest, kv.txn, Kind.QUICK, writes=True),
    Method("KV/Compact", "kv/compaction", pb.CompactionRequest, kv.compact),
    Method("Watch/Watch", "watch", pb.WatchRequest, watch, Kind.STREAM),
    Method("Lease/LeaseGrant", "lease/grant", pb.LeaseGrantRequest, leases.grant),
    Method("Lease/LeaseRevoke", "lease/revoke kv/lease/revoke", pb.Lease, leases.revoke),
    Method("Lease/LeaseKeepAlive", "lease/keepalive", pb.Lease, leases.keep_alive, Kind.STREAM),
    Method(
        "Lease/LeaseTimeToLive",
        "lease/timetolive kv/lease/timetolive",
        pb.LeaseTimeToLiveRequest,
        leases.time_to_live,
    ),
    Method("Lease/LeaseLeases", "lease/leases kv/lease/leases", pb.Empty, leases.list_leases),
    Method("Lock/Lock", "lock/lock", pb.LockRequest, locks.lock),
    Method("Lock/Unlock", "lock/unlock", pb.UnlockRequest, locks.unlock),
    Method(
        "Election/Campaign",
        "election/campaign",
        pb.CampaignRequest,
        locks.campaign,
        writes=True,
    ),
    Method(
        "Election/Proclaim", "election/proclaim", pb.ProclaimRequest, locks.proclaim, writes=True
    ),
    Method("Election/Leader", "election/leader", pb.LeaderRequest, locks.leader),
    Method(
        "Election/Observe",
        "election/observe",
        pb.LeaderRequest,
        locks.observe,
        Kind.RESPONSES,
    ),
    Method("Election/Resign", "election/resign", pb.ResignRequest, locks.resign),
    Method("Cluster/MemberList", "cluster/member/list", pb.Empty, cluster.member_list),
    _local("Maintenance/Status", "maintenance/status", cluster.node_status),
    _local("Maintenance/Alarm", "maintenance/alarm", cluster.alarm, pb.AlarmRequest),
    _local("Maintenance/Defragment", "maintenance/defragment", cluster.defragment),
    Method("Maintenance/Snapshot", "maintenance/snapshot", pb.Empty, snapshot, Kind.RESPONSES),
    _local("Auth/AuthStatus", "auth/status", auth.auth_status),
    Method(
        "Auth/Authenticate",
        "auth/authenticate",
        pb.AuthenticateRequest,
        auth.authenticate,
        needs_store=False,
    ),
    _missing("Cluster/MemberAdd", "cluster/member/add", "use `raftctl members add`"),
    _missing("Cluster/MemberRemove", "cluster/member/remove", "use `raftctl members remove`"),
    _missing("Cluster/MemberUpdate", "cluster/member/update", "use `raftctl members set-address`"),
    _missing("Cluster/MemberPromote", "cluster/member/promote", "use `raftctl members promote`"),
    _missing(
        "Maintenance/MoveLeader", "maintenance/transfer-leadership", "use `raftctl leader transfer`"
    ),
    _missing("Maintenance/Hash", "maintenance/hash", _COMPARED),
    _missing("Maintenance/HashKV", "maintenance/hashkv", _COMPARED),
    _missing(
        "Maintenance/Downgrade",
        "maintenance/downgrade",
        "see operations/upgrade.md in raftd's manual",
    ),
)
_USERS = _missing("Auth", "", "use `raftctl clients` for users, passwords and permissions")
_NOT_FOUND = _failing(
    "Other", "", GrpcStatus(Grpc.NOT_FOUND, "raftd: no such path in etcd's v3 API")
)
_NOT_POST = _failing("Other", "", GrpcStatus(Grpc.UNIMPLEMENTED, "Method Not Allowed"))
_UNKNOWN = msgspec.structs.replace(
    _missing("this method", "", "raftd supports only a subset of etcd's v3 API"),
    kind=Kind.STREAM,  # it may be a stream, whose client waits for a response before it closes
)
HEALTH = (
    Method("Health/Check", "", pb.HealthRequest, health.grpc_check, needs_store=False),
    Method(
        "Health/Watch", "", pb.HealthRequest, health.grpc_watch, Kind.RESPONSES, needs_store=False
    ),
)
_PACKAGES = {"Health": "grpc.health.v1", "Lock": "v3lockpb", "Election": "v3electionpb"}


def grpc_path(method: Method) -> str:
    return f"/{_PACKAGES.get(method.name.partition('/')[0], 'etcdserverpb')}.{method.name}"


_GRPC = {grpc_path(method).encode(): method for method in METHODS + HEALTH}
_POSTS = {
    f"/{version}/{path}".encode(): method
    for method in METHODS
    for path in method.paths.split()
    for version in ("v3", "v3beta", "v3alpha")
}
_PAGES = {
    b"/version": _local("Version", "", cluster.version),
    b"/metrics": _local("Metrics", "", metrics.page),
    b"/health": _local("Health", "", health.health),
    **dict.fromkeys(map(str.encode, health.PATHS), _local("Health", "", health.checks)),
}


def is_always_served(method: Method) -> bool:
    """Whether a node that is out of service still responds, so that clients and monitoring can
    learn what is wrong and find the other nodes."""
    if method.handler is auth.authenticate:
        return False
    return not method.needs_store or method.handler is cluster.member_list


def for_grpc(path: bytes) -> Method:
    return _GRPC.get(path) or (_USERS if path.startswith(b"/etcdserverpb.Auth/") else _UNKNOWN)


def for_http(verb: bytes, target: bytes) -> Method:
    path = target.partition(b"?")[0]
    if path in _POSTS:
        return _POSTS[path] if verb == b"POST" else _NOT_POST
    return _PAGES.get(path) or (_USERS if b"/auth/" in path else _NOT_FOUND)
