"""Status, leadership, the log and snapshots: `Cluster`. Its methods raise CallFailed."""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager

from raftd.api.admin.barrier import catch_up
from raftd.api.base.access import Action, Caller, check
from raftd.api.base.limits import within
from raftd.errors import CallFailed, Refused
from raftd.node.admin.history import SavedState
from raftd.node.admin.log_view import LogFollower
from raftd.node.admin.reseeding import Reseeded
from raftd.node.integrity.monitor import OnProgress
from raftd.node.node import Node
from raftd.reports import (
    ClusterStatus,
    LogEntry,
    LogInfo,
    MemberEvents,
    SnapshotInfo,
    VerificationReport,
)

log = logging.getLogger("raftd.node")


class Cluster:
    """The cluster as the node `name` sees it. Timeouts are in seconds."""

    def __init__(self, node: Node, reload: Callable[[], Awaitable[None]]) -> None:
        self._node = node
        self._reload = reload

    @property
    def name(self) -> str:
        return self._node.name

    @property
    def cluster_id(self) -> str:
        return self._node.core.disk.identity.cluster_id.hex()

    @property
    def node_id(self) -> str:
        """The ID of this node's data directory, which a restart does not change."""
        return self._node.core.disk.identity.node_id.hex()

    async def status(self, *, caller: Caller, timeout: float) -> ClusterStatus:
        check(caller, Action.STATUS)
        return await self._node.status(timeout=timeout)

    async def events(self, *, caller: Caller, timeout: float) -> list[MemberEvents]:
        check(caller, Action.INSPECT)
        return await self._node.events(timeout)

    async def transfer_leadership(self, name: str | None, *, caller: Caller, timeout: float) -> str:
        """Transfer leadership, and return the new leader's name."""
        check(caller, Action.ADMINISTER)
        return await self._node.transfer_leadership(name, timeout=timeout)

    async def drain(
        self, name: str | None, *, drained: bool, force: bool, caller: Caller, timeout: float
    ) -> str:
        """Drain or undrain a member, by default this node. Returns its name."""
        check(caller, Action.ADMINISTER)
        return await self._node.drain(name, drained=drained, force=force, timeout=timeout)

    async def reload(self, *, caller: Caller) -> None:
        check(caller, Action.ADMINISTER)
        try:
            await self._reload()
        except Exception as error:
            raise Refused(str(error)) from error

    # ---- the log

    def log_info(self, *, caller: Caller) -> LogInfo:
        check(caller, Action.INSPECT)
        return self._node.log_info()

    async def log_entry(self, index: int, *, caller: Caller) -> tuple[LogEntry, bytes]:
        """Return the entry and its payload."""
        check(caller, Action.INSPECT)
        return await self._node.log_entry(index)

    async def log_entries(self, first: int, count: int, *, caller: Caller) -> list[LogEntry]:
        check(caller, Action.INSPECT)
        return await self._node.log_entries(first, count)

    def log_follower(self, first: int | None, count: int, *, caller: Caller) -> LogFollower:
        check(caller, Action.INSPECT)
        return self._node.log_follower(first, count)

    async def verify_log(self, on_progress: OnProgress, *, caller: Caller) -> VerificationReport:
        check(caller, Action.INSPECT)
        return await self._node.verify_log(on_progress)

    # ---- snapshots

    async def take_snapshot(
        self, *, caller: Caller, timeout: float
    ) -> tuple[SnapshotInfo, str | None]:
        """Take a snapshot with every write that was acknowledged before this call.

        If the node cannot catch up within `timeout`, it still takes a snapshot, because disaster
        recovery needs one. Returns the snapshot, and why it may be stale (None if it is current).
        """
        check(caller, Action.ADMINISTER)
        needed_index = 0
        stale_reason = None
        try:
            needed_index = await catch_up(self._node, timeout)
        except CallFailed as error:
            stale_reason = str(error)
        snapshot = await self._node.take_snapshot()
        if snapshot.last_included_index < needed_index:
            stale_reason = "this node's state was being replaced by a snapshot from the leader"
        if stale_reason is not None:
            log.warning("the requested snapshot may lack acknowledged writes: %s", stale_reason)
        return snapshot, stale_reason

    async def reseed(self, *, caller: Caller) -> Reseeded:
        """Replace this node's state with the leader's."""
        check(caller, Action.ADMINISTER)
        return await self._node.reseed()

    def snapshots(self, *, caller: Caller) -> list[SnapshotInfo]:
        check(caller, Action.INSPECT)
        return self._node.snapshot_list()

    def state(self, at: int | None, *, caller: Caller) -> AbstractAsyncContextManager[SavedState]:
        """Open the newest snapshot, or the state as it was after entry `at`."""
        check(caller, Action.INSPECT)
        within("at", at)
        return self._node.state(at)
