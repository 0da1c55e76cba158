"""`Repair.replace` replaces corrupt segments and snapshots with a new snapshot of the state.

A repair is an ordinary compaction, so it deletes only entries that this node has applied and that a
durable snapshot covers. It keeps the term, the vote and all later entries.
"""

from __future__ import annotations

import os
from collections.abc import Sequence

import trio

from raftd.errors import CallFailed
from raftd.node.admin.write_test import TEST_WRITE
from raftd.node.applying.applier import Applier
from raftd.node.applying.snapshots import SnapshotFailed, Snapshots
from raftd.node.core import Core
from raftd.node.requests.writes import Writes
from raftd.state_machine.kv.commands import encode
from raftd.storage.damage import Damage
from raftd.storage.disk import DiskFull

COMMIT_TIMEOUT_S = 3.0
"""How long a repair waits for the entries that its snapshot must cover."""


class NotRepaired(Exception):
    """The repair is impossible now. The message says why, and what an administrator can do."""


class Repair:
    def __init__(self, core: Core, applier: Applier, snapshots: Snapshots, writes: Writes) -> None:
        self._core = core
        self._disk = core.disk
        self._in_thread = core.scheduler.in_thread
        self._applier = applier
        self._snapshots = snapshots
        self._writes = writes

    async def replace(self, damage: Sequence[Damage]) -> None:
        """Delete the corrupt files, and all segments before them. Raises NotRepaired."""
        damage = [fault for fault in damage if self._is_in_use(fault)]
        if not damage:
            return
        await self._require_intact_state()
        last_index = await self._retire_segments(damage)
        if any(fault.is_in_snapshot for fault in damage):
            await self._apply_beyond_snapshot()
        await self._wait_until_applied(last_index)
        # This is useful even if the segments must stay. A leader may be unable to commit their last
        # entries until a follower has received a snapshot instead of the corrupt ones.
        await self._take_snapshot()
        await self._snapshots.compact(last_index)
        if self._disk.snapshot.last_included_index < last_index:
            raise NotRepaired(
                f"it must first apply the entries up to {last_index}, which needs a quorum"
            )

    def _is_in_use(self, damage: Damage) -> bool:
        if damage.is_in_snapshot:
            return damage.file.with_suffix(".snap") == self._disk.snapshot_file
        return any(segment.file == damage.file.name for segment in self._disk.segments())

    async def _require_intact_state(self) -> None:
        """Raise NotRepaired unless the state can take the place of the corrupt data."""
        if self._core.health.wrong_state is not None:
            raise NotRepaired("its state has diverged; see the finding `state-diverged`")
        try:
            corruption = await self._in_thread(self._core.machine.find_corruption)
        except OSError as error:
            raise NotRepaired(f"its state cannot be checked ({error})") from error
        if corruption is not None:
            raise NotRepaired(
                f"its state is corrupt too ({corruption}); if the other members have a quorum,"
                " replace this member"
            )

    async def _retire_segments(self, damage: Sequence[Damage]) -> int:
        """Stop appending to the corrupt segments, and return their last entry, or 0."""
        files = {fault.file for fault in damage}
        try:
            return await self._in_thread(self._disk.retire_segments, files)
        except DiskFull as error:
            raise NotRepaired(str(error).removesuffix(".")) from error

    async def _apply_beyond_snapshot(self) -> None:
        """Apply an entry after the snapshot, because only a newer snapshot can replace it."""
        index = self._disk.snapshot.last_included_index + 1
        if self._applier.applied_index >= index:
            return
        write = encode(TEST_WRITE)
        try:
            await self._writes.propose(write, uid=os.geteuid(), timeout=COMMIT_TIMEOUT_S)
        except CallFailed as error:
            raise NotRepaired(f"a new snapshot needs a write, which failed ({error})") from error
        await self._wait_until_applied(index)

    async def _wait_until_applied(self, index: int) -> None:
        with trio.move_on_after(COMMIT_TIMEOUT_S):
            await self._applier.when_applied(index)

    async def _take_snapshot(self) -> None:
        try:
            await self._snapshots.take()
        except SnapshotFailed as error:
            raise NotRepaired(f"it cannot take a snapshot ({error})") from error
