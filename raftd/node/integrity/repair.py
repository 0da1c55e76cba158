"""`Repair.replace` replaces corrupt segments and snapshots with a new snapshot of the state.

A repair is an ordinary compaction, so it deletes only entries that this node has applied and that a
durable snapshot covers. It keeps the term, the vote and all later entries.

The disk that has damaged the log may also have changed a value in the state. The log and the old
snapshot can then have the last right copy of that value, so they are discarded only if the other
members confirm the state. If their tables differ, nothing is replaced. If no comparison is
possible, the files are replaced, but kept in a directory of their own. The node then avoids
leadership, and repeats the comparison until it has a result.

Replacing the files without a comparison is necessary, because the node could otherwise not restart,
and a follower that needs the corrupt entries could never restore the quorum. The files are kept
because the state has no checksums.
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
from raftd.node.integrity.comparison import Comparison
from raftd.node.requests.writes import Writes
from raftd.state_machine.kv.commands import encode
from raftd.storage.damage import Damage
from raftd.storage.disk import DiskFull
from raftd.storage.set_aside import SetAside

COMMIT_TIMEOUT_S = 3.0
"""How long a repair waits for the entries that its snapshot must cover."""
_DIVERGED = "its state has diverged; see the finding `state-diverged`"


class NotRepaired(Exception):
    """The repair is impossible now. The message says why, and what an administrator can do."""


class Repair:
    def __init__(
        self,
        core: Core,
        applier: Applier,
        snapshots: Snapshots,
        writes: Writes,
        comparison: Comparison,
    ) -> None:
        self._core = core
        self._disk = core.disk
        self._in_thread = core.scheduler.in_thread
        self._applier = applier
        self._snapshots = snapshots
        self._writes = writes
        self._comparison = comparison
        self.aside: SetAside | None = None
        """Where the current repair has kept files. All of its attempts use the same directory."""

    async def rewrite_small_files(self, damage: Sequence[Damage]) -> None:
        """Write the corrupt files again whose contents are in memory. Raises NotRepaired."""
        files = {fault.file for fault in damage if fault.is_in_small_file}
        if not files:
            return
        try:
            await self._in_thread(self._disk.rewrite_small_files, files)
        except DiskFull as error:
            raise NotRepaired(str(error).removesuffix(".")) from error

    async def replace(self, damage: Sequence[Damage]) -> None:
        """Delete the corrupt files, and all segments before them. Even without damage, compare
        a state that is still unconfirmed. Raises NotRepaired."""
        damage = [fault for fault in damage if self._is_in_use(fault)]
        if not (damage or self._core.health.is_unconfirmed):
            return
        await self._require_intact_state()
        last_index = await self._retire_segments(damage)
        is_confirmed = await self._comparison.run()
        self._require_undisputed_state()
        if not damage:
            return
        if not is_confirmed:
            await self._keep_files()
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
            raise NotRepaired(_DIVERGED)
        try:
            corruption = await self._in_thread(self._core.machine.find_corruption)
        except OSError as error:
            raise NotRepaired(f"its state cannot be checked ({error})") from error
        if corruption is not None:
            raise NotRepaired(
                f"its state is corrupt too ({corruption}); if the other members have a quorum,"
                " replace this member"
            )

    def _require_undisputed_state(self) -> None:
        if not self._core.health.may_copy_state:
            raise NotRepaired(_DIVERGED)

    async def _keep_files(self) -> None:
        aside = self.aside or self._disk.set_aside(self._core.wall_clock())
        try:
            await self._in_thread(aside.keep, self._disk.replaceable_files())
        except OSError as error:
            raise NotRepaired(f"it cannot keep the corrupt files ({error})") from error
        self.aside = aside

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
