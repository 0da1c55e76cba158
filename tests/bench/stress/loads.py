"""The loads of the stress benchmark, at the limits in docs/reference/limits.md.

`python -m tests.bench.stress.loads SOCKET PORT SECONDS NAME...` runs loads, and prints the
responses and errors of each method as JSON. With 0 seconds, one client makes each call once.
"""

import asyncio
import json
import os
import resource
import subprocess
import sys
from types import SimpleNamespace

from tests.bench.stress.clients import ETCD_METHODS, Grpc, Json, Socket
from tests.raftd.etcd import clients as etcd
from tests.support.paths import REPOSITORY

KEYS = 65_000
LEASES = 2000
FIRST_LEASE = 1 << 40
VALUE = bytes(128)
LARGE = bytes((2 << 20) - 1024)
LARGE_FOR_ETCD = bytes((3 << 19) - 1024)


def fill(node, scale=1):
    """Create the keys and the leases that the loads use."""
    with etcd.Grpc(etcd.url_of(node)) as client:
        for number in range(KEYS // scale // 1000):
            client.call("Txn", **etcd_txn(b"k/")(number))
        client.call("Put", key=b"large", value=LARGE_FOR_ETCD)
        grants = [
            client.begin("LeaseGrant", TTL=86_400, **lease(n)) for n in range(LEASES // scale)
        ]
        for each in grants:
            each.result()


def run(node, seconds, *names):
    """Run loads in another process. Return each method with its responses and errors."""
    port = etcd.url_of(node).rpartition(":")[2]
    command = [sys.executable, "-m", __name__, node.socket, port, str(seconds), *names]
    return json.loads(subprocess.check_output(command, cwd=REPOSITORY))


def given(**parameters):
    return lambda _: parameters


def key(prefix=b"k/", **more):
    return lambda number: {"key": prefix + b"%05d" % (number * 7919 % KEYS), **more}


def interval(prefix, **more):
    return given(key=prefix + b"/", range_end=prefix + b"0", **more)


def lease(number):
    return {"ID": FIRST_LEASE + number}


def claim(number):
    return {"name": b"lock", "lease": FIRST_LEASE + number}


def txn(number):
    keys = (b"w/%d%03d" % (number, each) for each in range(1000))
    return {"then": [{"put": each, "value": VALUE} for each in keys]}


def etcd_txn(prefix):
    def request(number):
        keys = (prefix + b"%02d%03d" % (number, each) for each in range(1000))
        return {"success": [{"request_put": {"key": each, "value": VALUE}} for each in keys]}

    return request


def watch(**more):
    return given(create_request=interval(b"w", **more)(0))


def writer(depth=1000):
    return Socket("KV.Put", key(b"w/", value=VALUE), 1, depth, variants=1000)


def watchers(count):
    return Socket("KV.Watch", given(key=b"w/", prefix=True), count, stream=True)


def each_of(kind, methods, *shape):
    return [kind(method, given(), *shape) for method in methods.split()]


NEW_MEMBER = {"name": "node9", "address": "tls+tcp://127.0.0.1:1", "dry_run": True}
LEADER = {"name": b"lock", "key": b"lock/1", "rev": 1, "lease": 1}
MANY = {"variants": LEASES}
LOADS = {
    "puts": [Socket("KV.Put", key(value=VALUE), 1000, 1024, variants=KEYS)],
    "gets": [Socket("KV.Get", key(), 1000, 1024, variants=KEYS)],
    "stale-gets": [Socket("KV.Get", key(stale=True), 1000, 1024, variants=KEYS), writer(1)],
    "large-puts": [Socket("KV.Put", given(key=b"w/large", value=LARGE), 64), watchers(100)],
    "large-gets": [Socket("KV.Get", given(key=b"large"), 1000, 4)],
    "lists": [
        Socket("KV.Range", given(prefix=b"k/"), 500, 16),
        Socket("KV.History", given(key=b"k/", prefix=True), 500, 16),
        writer(1),
    ],
    "transactions": [
        Socket("KV.Txn", txn, 300, variants=9),
        Socket("KV.Txn", given(then=[{"get": b"k/", "prefix": True}]), 300),
        Socket("KV.CompareAndSet", key(absent=True, value=VALUE), 100, 16, **MANY),
        Socket("KV.Delete", given(key=b"w/", prefix=True)),
        Socket("KV.Trim", given(revision=1)),
        watchers(100),
    ],
    "watches": [watchers(1000), writer()],
    "sessions": [
        Socket("Leases.Session", given(lock=b"queue", ttl_ms=2400, file=True), 1000, stream=True),
        *each_of(Socket, "Leases.Locks", 4),
    ],
    "leases": [
        Socket("Leases.KeepAlive", lambda n: {"lease": FIRST_LEASE + n}, 600, 1024, **MANY),
        Socket("Leases.Grant", given(ttl_ms=7000), 200, 1024),
        Socket("Leases.Revoke", given(lease=1), 50),
        Socket("Leases.Close", given(lease=1, reason="stress"), 50),
        Socket("Leases.ConfirmLocks", given(lease=1, units=["app.service"], token=1), 10),
        Socket("Leases.FindStandby", given(unit="app.service", lease=1), 10),
        Socket("Leases.HandOver", given(unit="app.service", lease=1, reason="stress"), 10),
        *each_of(Socket, "Leases.List", 100),
    ],
    "monitoring": [
        *each_of(Socket, "Node.GetStatus Node.GetMetrics Node.GetEvents", 250, 1024),
        *each_of(Socket, "Node.GetVersion Node.GetLogInfo Snapshots.List", 50, 1024),
        *each_of(Socket, "org.varlink.service.GetInfo", 10, 1024),
        Socket("org.varlink.service.GetInterfaceDescription", given(interface="io.raftd.KV"), 10),
    ],
    "log": [
        Socket("Node.ReadLog", given(count=10_000), 8),
        Socket("Node.ReadLog", given(follow=True), 800, stream=True),
        Socket("Node.GetLogEntry", given(index=1), 100),
        Socket("Node.VerifyLog", given(), 10),
        writer(100),
    ],
    "snapshots": [
        Socket("Snapshots.Fetch", given(), 500, stream=True),
        *each_of(Socket, "Snapshots.Take", 10),
        *each_of(Grpc, "Maintenance/Snapshot", 10),
        writer(100),
    ],
    "administration": [
        *each_of(Socket, "Node.Reload Node.Undrain Node.ListClients Node.ListAuthorities", 100),
        *each_of(Socket, "Node.TransferLeadership Node.RenewKeys Node.Drain", 1),
        Socket("Node.ChangeMembers", given(action="add", **NEW_MEMBER), 200),
        Socket("Node.InviteMember", given(**NEW_MEMBER), 100),
        Socket("Node.NewToken", given(name="node9")),
        Socket("Node.RevokeCertificates", given(revoked="")),
        Socket("Node.AddClient", given(name="stress", password="stress", all=True), 100),
        Socket("Node.RemoveClient", given(name="other")),
        Grpc("Auth/Authenticate", given(name="stress", password="stress"), 1, 256),
    ],
    "etcd-puts": [
        Grpc("KV/Put", key(value=VALUE), 2, 4096, **MANY),
        Json("KV/Put", key(value=VALUE), 1000, **MANY),
    ],
    "etcd-gets": [Grpc("KV/Range", key(), 2, 4096, **MANY), Json("KV/Range", key(), 1000, **MANY)],
    "etcd-large-values": [
        *(kind("KV/Put", given(key=b"w/large", value=LARGE_FOR_ETCD), 16) for kind in (Grpc, Json)),
        *(kind("KV/Range", given(key=b"large"), 100) for kind in (Grpc, Json)),
        Json("Watch/Watch", watch(prev_kv=True), 50, stream=True),
    ],
    "etcd-lists": [
        *(kind("KV/Range", interval(b"k"), 50) for kind in (Grpc, Json)),
        Grpc("KV/Range", interval(b"k", sort_target="VALUE", sort_order="DESCEND"), 1, 20),
        Json("KV/Range", interval(b"k", limit=1000), 500),
    ],
    "etcd-transactions": [
        *(kind("KV/Txn", etcd_txn(b"w/"), 100, variants=64) for kind in (Grpc, Json)),
        Grpc("KV/DeleteRange", interval(b"w", prev_kv=True)),
        Grpc("KV/Compact", given(revision=1)),
        Json("Watch/Watch", watch(prev_kv=True), 20, stream=True),
        watchers(20),
    ],
    "etcd-watches": [Grpc("Watch/Watch", watch(), 15, 1000, stream=True), writer()],
    "etcd-json-watches": [Json("Watch/Watch", watch(), 1000, 15, stream=True), writer()],
    "etcd-keep-alives": [
        Grpc("Lease/LeaseKeepAlive", lease, 1, 4096, **MANY),
        Json("Lease/LeaseKeepAlive", lease, 1000, **MANY),
    ],
    "etcd-leases": [
        Grpc("Lease/LeaseGrant", given(TTL=7), 1, 4096),
        Grpc("Lease/LeaseTimeToLive", lease, 1, 4096, **MANY),
        Json("Lease/LeaseRevoke", given(ID=1), 100),
        *each_of(Json, "Lease/LeaseLeases", 100),
    ],
    "etcd-locks": [
        Grpc("Lock/Lock", claim, 1, LEASES, **MANY),
        Json("Election/Campaign", claim, 500, **MANY),
        Grpc("Lock/Unlock", lambda n: {"key": b"lock/%x" % (FIRST_LEASE + n)}, 1, 16, **MANY),
        *(Grpc(f"Election/{x}", given(name=b"lock"), 1, 2000) for x in ("Leader", "Observe")),
        *(Grpc(f"Election/{x}", given(leader=LEADER), 1, 100) for x in ("Proclaim", "Resign")),
    ],
}
_USED = {each.method for load in LOADS.values() for each in load}
LOADS["etcd-monitoring"] = [
    *(Grpc(method, given(), 1, 500) for method in ETCD_METHODS if method not in _USED),
    *each_of(Json, "/health /readyz /metrics /version", 240),
]


async def _run_together(groups, target, seconds):
    for each in groups:
        each.prepare()
    tasks = [asyncio.create_task(each.run(target)) for each in groups]
    for failed in (await asyncio.wait(tasks, timeout=seconds))[0]:
        failed.result()


async def _run_once(clients, target):
    """Wait for the first response, for up to a second. Watches continue during the later calls."""
    clients.connections = clients.depth = clients.variants = 1
    clients.prepare()
    task = clients.task = asyncio.create_task(clients.run(target))
    for _ in range(0 if "Watch" in clients.method else 200):
        await asyncio.sleep(0.005)
        if clients.responses:
            task.cancel()
            return


async def _main(socket, port, seconds, *names):
    groups = [each for name in names for each in LOADS[name]]
    target = SimpleNamespace(socket=socket, port=int(port))
    if float(seconds):
        await _run_together(groups, target, float(seconds))
    else:
        for each in groups:
            await _run_once(each, target)
    print(json.dumps([(each.method, each.responses, each.errors) for each in groups]), flush=True)
    os._exit(0)  # all clients disconnect at once


if __name__ == "__main__":
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    asyncio.run(_main(*sys.argv[1:]))
