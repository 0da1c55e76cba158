"""A driver without a cluster: tables in memory, a list, and switches for all that may go wrong."""

from __future__ import annotations

import hashlib
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import Any, TypeVar, cast

import msgspec
import trio

from raftd import errors
from raftd.api.api import Api
from raftd.api.leases.leases import Leases
from raftd.node.admin.reseeding import Reseeded
from raftd.node.node import Node
from raftd.raft.changes import (
    AddMember,
    ChangeRefused,
    MembershipChange,
    ReplaceMember,
    SetAddress,
    target,
)
from raftd.raft.configuration import Configuration
from raftd.reports import (
    ChangeReport,
    ClusterStatus,
    DamageReport,
    LogEntry,
    LogInfo,
    MemberStatus,
    QuorumReport,
    SegmentInfo,
    SnapshotInfo,
    VerificationReport,
)
from raftd.scheduler.future import Future
from raftd.state_machine import features
from raftd.state_machine.kv import commands, queries
from raftd.state_machine.kv.tables import KeyValueTables
from raftd.state_machine.state_machine import Committed
from raftd.varlink.handlers import Handlers
from tests.raftd.varlink.fake_leases import FakeLeases
from tests.support.database import memory_database

T = TypeVar("T")


class Proposal(msgspec.Struct, frozen=True):
    command: commands.Command
    uid: int
    timeout: float


NOW_MS = 1_763_900_000_000
SNAPSHOT_BYTES = bytes(range(256)) * 3000
SNAPSHOT = SnapshotInfo(
    "ab" * 16,
    9,
    2,
    {"node1": "tcp://127.0.0.1:7001"},
    "node1",
    "0.1.0",
    1,
    len(SNAPSHOT_BYTES),
    hashlib.sha256(SNAPSHOT_BYTES).hexdigest(),
)


async def _no_endpoints(**_):
    return []


class FakeState:
    info = SNAPSHOT

    async def read(self, offset: int, size: int) -> bytes:
        await trio.lowlevel.checkpoint()
        return SNAPSHOT_BYTES[offset : offset + size]


def handlers_of(node: FakeNode | Node, reload: Callable[[], None] = lambda: None) -> Handlers:
    """Return the handlers of a real or a fake node."""

    async def reload_now():
        reload()

    api = Api(cast("Node", node), reload=reload_now)
    api.endpoints.members = _no_endpoints

    async def no_metrics(**how):
        return [], await api.health.status(**how)

    if not isinstance(node, Node):
        api.metrics.collect = no_metrics
        api.leases = cast("Leases", node.leases)
    return Handlers(api)


class FakeNode:
    """Every call raises `failure`, if it is set. A write waits for the event in `gates`, if there
    is one for its key."""

    def __init__(self) -> None:
        self.name = "node1"
        self.feature_level = features.SUPPORTED
        self.has_own_keys = False
        self._tables = KeyValueTables()
        self._cursor = memory_database().cursor()
        for statement in self._tables.schema.values():
            self._cursor.execute(statement)
        self.log: list[LogEntry] = []
        self.failure: Exception | None = None
        self.unreadable: Exception | None = None
        """Raised by every read."""
        self.gates: dict[bytes, trio.Event] = {}
        self.proposals: list[Proposal] = []
        self.answered = 0
        self.timeouts: list[float] = []
        self.stale: list[bool] = []
        self.targets: list[str | None] = []
        self.changes: list[tuple[MembershipChange, bool, bool]] = []
        self.reason: str | None = "it would be unsafe"
        """why a dry run refuses a change"""
        self.scheme = "tcp"
        """of the members' addresses"""
        self.members: tuple[str, ...] = ()
        """If there are some, the algorithm's rules for them decide whether a change is refused."""
        self.drains: list[tuple[str | None, bool, bool]] = []
        identity = SimpleNamespace(cluster_id=b"\xc1", node_id=b"\x1d")
        self.core = SimpleNamespace(scheduler=None, disk=SimpleNamespace(identity=identity))
        self.leases = FakeLeases(self)
        self.renewals = SimpleNamespace(on_announced=[], voter=SimpleNamespace(leases={}))
        self.problem: str | None = None
        self.pulls = 0
        self._changed = trio.Event()

    @property
    def items(self) -> dict[bytes, queries.Item]:
        """The keys that exist."""
        cursor = self._cursor.connection.cursor()  # the server's thread may be using the other
        answer = self._tables.query(cursor, commands.encode(commands.Range(b"")), 0)
        return {item.key: item for item in queries.decode_items(answer).items}

    @property
    def applied_index(self) -> int:
        return len(self.log)

    def propose(self, body: bytes, *, uid: int, timeout: float) -> Future[bytes]:
        self.proposals.append(
            Proposal(commands.unwrapped(commands.decode_command(body)), uid, timeout)
        )
        return _promise(self._propose, body, uid)

    async def _propose(self, body: bytes, uid: int) -> bytes:
        await self._checkpoint()
        key = getattr(commands.unwrapped(commands.decode_command(body)), "key", b"")
        if key in self.gates:
            await self.gates[key].wait()
        index = len(self.log) + 1
        entry = Committed(index, 1, NOW_MS, body, uid, self.name)
        result = self._tables.apply(self._cursor, entry)
        self.append("command", uid=uid)
        self.answered += 1
        return result

    def read(
        self, query: bytes, *, stale: bool, timeout: float, reader=None, floor=None
    ) -> Future[bytes]:
        self.timeouts.append(timeout)
        self.stale.append(stale)
        return _promise(self._read, query)

    async def _read(self, query: bytes) -> bytes:
        await self._checkpoint()
        if self.unreadable:
            raise self.unreadable
        return self._tables.query(self._cursor, query, len(self.log))

    async def transfer_leadership(self, target: str | None, *, timeout: float) -> str:
        self.timeouts.append(timeout)
        self.targets.append(target)
        await self._checkpoint()
        if target not in {None, "node1", "node2"}:
            raise errors.NoSuchMember(f"no member is called {target}")
        return target or "node2"

    async def change_members(
        self, change: MembershipChange, *, dry_run: bool, force: bool, timeout: float
    ) -> ChangeReport:
        self.timeouts.append(timeout)
        self.changes.append((change, dry_run, force))
        await self._checkpoint()
        one = QuorumReport(("node1",), (), 1, 0, ("node1",), 0)
        if self.members:
            refused = _why_refused(change, self.members)
            return ChangeReport(one, one, refused)
        if dry_run:
            return ChangeReport(one, one, self.reason, True, ("beware",))
        join = f"{'ab' * 16}:7" if isinstance(change, AddMember) else ""
        addresses = {"node1": f"{self.scheme}://127.0.0.1:7001"}
        if isinstance(change, AddMember | ReplaceMember | SetAddress):
            addresses[change.name] = "tcp://192.0.2.1:7001"
        return ChangeReport(one, one, index=7, join=join, addresses=addresses)

    async def drain(self, name: str | None, *, drained: bool, force: bool, timeout: float) -> str:
        self.timeouts.append(timeout)
        self.drains.append((name, drained, force))
        await self._checkpoint()
        if name not in {None, "node1", "node2"}:
            raise errors.NoSuchMember(f"no member is called {name}")
        return name or "node1"

    def shared_settings(self) -> dict[str, object]:
        return {"election_timeout_ms": [300, 600]}

    async def events(self, timeout: float) -> list[object]:
        self.timeouts.append(timeout)
        return []

    @property
    def status_view(self):
        return self

    async def with_inventories(self, *, timeout: float):
        return await self.status(timeout=timeout), {}

    async def status(self, *, timeout: float) -> ClusterStatus:
        self.timeouts.append(timeout)
        await self._checkpoint()
        members = (
            MemberStatus(
                "node1", f"{self.scheme}://127.0.0.1:7001", True, "leader", True, 0, 9, 0, 3
            ),
            MemberStatus("node2", f"{self.scheme}://127.0.0.1:7002", True, "unknown", False),
        )
        must_stay = ("node1",)
        return ClusterStatus(
            node="node1",
            cluster_id="ab" * 16,
            role="leader",
            term=3,
            leader="node1",
            leader_since_ms=1,
            writable=True,
            reason=self.problem,
            voters=2,
            quorum=2,
            failures_tolerated=0,
            must_not_stop=must_stay,
            members=members,
        )

    def log_info(self) -> LogInfo:
        if self.failure:
            raise self.failure
        segment = SegmentInfo("wal/1.seg", 1, len(self.log), 1, 1, 100, 1000)
        return LogInfo(1, len(self.log), 1, len(self.log), 0, 0, 0, 100, 1000, (segment,))

    async def log_entry(self, index: int) -> tuple[LogEntry, bytes]:
        await self._checkpoint()
        if not 1 <= index <= len(self.log):
            raise errors.NoSuchEntry(index, 1, len(self.log))
        return self.log[index - 1], b"payload \xff"

    async def log_entries(self, first: int | None, count: int) -> list[LogEntry]:
        await self._checkpoint()
        count = min(count, 1000)
        start = max(0, len(self.log) - count) if first is None else max(first, 1) - 1
        return self.log[start : start + count]

    async def verify_log(self, on_progress) -> VerificationReport:
        await self._checkpoint()
        await on_progress(1024, 4096)
        damage = DamageReport("/data/wal/1.seg", "the file is missing", None)
        return VerificationReport(1, 0, 4096, (damage,), repaired=True, why_not_repaired=None)

    async def take_snapshot(self) -> SnapshotInfo:
        await self._checkpoint()
        return SNAPSHOT

    async def reseed(self) -> Reseeded:
        await self._checkpoint()
        return Reseeded(SNAPSHOT, "/data/set-aside-20260101T000000Z/state-7.db")

    def snapshot_list(self) -> list[SnapshotInfo]:
        if self.failure:
            raise self.failure
        return [SNAPSHOT]

    @asynccontextmanager
    async def state(self, at: int | None) -> AsyncIterator[FakeState]:
        await self._checkpoint()
        if at is not None and at > 9:
            raise errors.NoSuchState(at, 1, 9)
        yield FakeState()

    def log_follower(self, first: int | None, count: int) -> FakeFollower:
        start = max(0, len(self.log) - count) if first is None else first - 1
        return FakeFollower(self, start)

    def append(self, kind: str = "no-op", *, uid: int | None = None, what: str = "") -> None:
        index = len(self.log) + 1
        self.log.append(LogEntry(index, 1, 1, kind, uid, None, what, 33, "committed"))
        self._changed.set()
        self._changed = trio.Event()

    async def wait_for_change(self) -> None:
        await self._changed.wait()

    async def _checkpoint(self) -> None:
        await trio.lowlevel.checkpoint()
        if self.failure:
            raise self.failure


def _why_refused(change: MembershipChange, members: tuple[str, ...]) -> str | None:
    """Return the algorithm's reason to refuse the change."""
    try:
        target(Configuration(members), change, 1)
    except ChangeRefused as error:
        return str(error)
    return None


def _promise(function: Callable[..., Awaitable[T]], *args: Any) -> Future[T]:
    """Run the function in its own task."""
    promise: Future[T] = Future()

    async def keep() -> None:
        try:
            promise.set(await function(*args))
        except Exception as error:
            promise.fail(error)

    trio.lowlevel.spawn_system_task(keep)
    return promise


class FakeFollower:
    def __init__(self, node: FakeNode, position: int) -> None:
        self._node = node
        self._position = position

    async def next(self) -> list[LogEntry]:
        while self._position >= len(self._node.log):
            await self._node.wait_for_change()
        self._node.pulls += 1
        entries = self._node.log[self._position : self._position + 1000]
        self._position += len(entries)
        return entries
