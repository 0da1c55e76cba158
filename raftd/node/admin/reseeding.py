"""Replaces a node's diverged state with the leader's, which is copied in chunks.

The term, vote and log are kept, because they are correct and other nodes rely on them. Only the
state machine's data is replaced. The old state is saved first, because the majority or the
administrator can be wrong about which state is right.
"""

from __future__ import annotations

import logging
from pathlib import Path
from typing import NamedTuple

import trio

from raftd.errors import CallFailed, NoQuorum, OutcomeUnknown, Refused
from raftd.node.admin.history import History
from raftd.node.applying.applier import Applier
from raftd.node.applying.snapshots import SnapshotFailed, Snapshots
from raftd.node.core import Core
from raftd.node.peers.peers import Peers
from raftd.node.requests.peer_calls import ask, attempt
from raftd.raft.log import EntryType
from raftd.raft.persistent import SnapshotMetadata
from raftd.raft.raft import Busy, NotLeader
from raftd.raft.state import Role
from raftd.reports import SnapshotInfo
from raftd.scheduler.future import Future
from raftd.state_machine.state_machine import StateLost
from raftd.storage.damage import Damage
from raftd.storage.disk import DirectoryDamaged, SnapshotReader, StorageError
from raftd.wire.client_messages import FetchRequest, FetchResponse

log = logging.getLogger("raftd.node")

_PIECE_TIMEOUT = 10.0
_TAKE_TIMEOUT = 600.0


class Reseeded(NamedTuple):
    snapshot: SnapshotInfo
    saved_in: str
    """The path of the backup with the previous state."""


class Reseeding:
    """`reseed` replaces this node's state. `handle_fetch` serves one such node, on the leader."""

    def __init__(
        self, core: Core, peers: Peers, applier: Applier, snapshots: Snapshots, history: History
    ) -> None:
        self._core = core
        self._raft = core.raft
        self._state = core.state
        self._disk = core.disk
        self._in_thread = core.scheduler.in_thread
        self._peers = peers
        self._applier = applier
        self._snapshots = snapshots
        self._history = history
        self._reader: SnapshotReader | None = None

    async def reseed(self) -> Reseeded:
        """Replace this node's state. Raises Refused, and then changes nothing."""
        state = self._state
        if state.role is Role.LEADER:
            raise Refused(f"{state.name} is the leader; run `raftctl leader transfer` first")
        if state.contradiction is not None:
            raise Refused(
                f"{state.contradiction}; reseeding cannot repair the log, so replace this member"
            )
        if state.leader is None:
            raise Refused("there is no leader to copy the state from")
        async with self._snapshots.taking:
            path = self._disk.snapshot_path()
            try:
                metadata = await self._fetch(state.leader, path)
                await self._wait_for_commit(metadata.last_included_index)
                saved_in = await self._save_state()
                await self._adopt(path, metadata)
            except (OSError, SnapshotFailed) as error:
                raise Refused(f"cannot store the leader's state: {error}") from error
            finally:
                with trio.CancelScope(shield=True):
                    await self._in_thread(self._disk.remove_snapshot, path)
            await self._restore(metadata)
        log.warning(
            "replaced the state with a copy from %s, up to entry %d; the previous state is in %s",
            state.leader,
            metadata.last_included_index,
            saved_in,
        )
        return Reseeded(self._history.snapshots()[0], str(saved_in))

    async def _save_state(self) -> Path:
        """Save the state that is about to be replaced, and return the file. Raises Refused."""
        try:
            corruption = await self._in_thread(self._core.machine.find_corruption)
            if corruption is None:
                return await self._history.set_aside()
        except StateLost as error:
            self._core.scheduler.fail(error)
            raise Refused(str(error)) from error
        except OSError as error:
            raise Refused(
                f"cannot save this node's state before replacing it: {error}. Nothing was changed;"
                " the data directory needs free space for three times the size of a backup"
            ) from error
        raise Refused(
            f"cannot save this node's state before replacing it: {corruption}. Nothing was changed;"
            " replace this member instead, and keep its data directory"
        )

    async def _adopt(self, path: Path, metadata: SnapshotMetadata) -> None:
        """Adopt the leader's snapshot. Raises Refused, SnapshotFailed."""
        adopted = await self._snapshots.adopt(path, metadata)
        if adopted.checksum != metadata.checksum:
            raise Refused(
                f"this node already has a snapshot up to entry {adopted.last_included_index}, and"
                f" the leader's snapshot ends at entry {metadata.last_included_index}; try again"
                " after more writes"
            )

    async def _restore(self, metadata: SnapshotMetadata) -> None:
        """Replace the state with the adopted snapshot. Raises Refused."""
        state = self._state
        self._raft.snapshot_taken(metadata, state.log.base_index)
        file = self._disk.snapshot_file
        assert file is not None
        try:
            await self._applier.restore(file, metadata.last_included_index)
        except StorageError as error:
            raise Refused(f"cannot replace the state with the leader's: {error}") from error

    async def _fetch(self, leader: str, path: Path) -> SnapshotMetadata:
        size = self._state.settings.snapshot_chunk_bytes
        first = await self._ask(leader, FetchRequest("", 0, size), _TAKE_TIMEOUT)
        done = 0
        piece = first
        while True:
            await self._in_thread(self._disk.write_snapshot, path, done, piece.data)
            done += len(piece.data)
            if done >= first.size or not piece.data:
                break
            request = FetchRequest(first.checksum, done, size)
            piece = await self._ask(leader, request, _PIECE_TIMEOUT)
        return SnapshotMetadata(
            first.last_included_index,
            first.last_included_term,
            first.configuration,
            first.size,
            first.checksum,
        )

    async def _ask(self, leader: str, request: FetchRequest, timeout: float) -> FetchResponse:
        """Request one chunk, with retries. Raises Refused."""
        reason = ""
        for _ in range(5):
            try:
                return await ask(self._peers, leader, request, FetchResponse, timeout)
            except (NoQuorum, OutcomeUnknown) as error:
                reason = str(error)
                await trio.sleep(0.5)
            except CallFailed as error:
                reason = str(error)
                break
        raise Refused(f"cannot copy the state from the leader, {leader}: {reason}")

    async def _wait_for_commit(self, index: int) -> None:
        with trio.move_on_after(_PIECE_TIMEOUT):
            while self._state.commit_index < index:  # noqa: ASYNC110 - from any update
                await trio.sleep(0.01)
        if self._state.commit_index < index:
            raise Refused(f"timed out waiting for confirmation that entry {index} is committed")

    def handle_fetch(self, request: FetchRequest) -> Future[FetchResponse]:
        """Send a chunk of this node's state to a member, on the leader."""
        return attempt(self._core, self._serve, request)

    async def _serve(self, request: FetchRequest) -> FetchResponse:
        try:
            if not request.checksum:
                await self._begin()
            return await self._read_chunk(request)
        except DirectoryDamaged as error:
            raise Refused(f"{Damage.of(error)}; try again") from error
        except (OSError, StorageError) as error:
            raise Refused(str(error)) from error

    async def _begin(self) -> None:
        """Take a new snapshot to send. Raises Refused, StorageError."""
        if self._state.role is not Role.LEADER:
            raise Refused("this node is no longer the leader")
        try:
            await self._take_newer()
        except SnapshotFailed as error:
            raise Refused(f"cannot take a snapshot: {error}") from error
        reader = await self._in_thread(self._disk.open_snapshot)
        if self._reader is not None:
            self._in_thread(self._reader.close)
        self._reader = reader
        log.info("sending the state to a member that is reseeding")

    async def _read_chunk(self, request: FetchRequest) -> FetchResponse:
        """Return one chunk of the snapshot. Raises Refused, OSError."""
        reader = self._reader
        if reader is None or request.checksum not in {"", reader.metadata.checksum}:
            raise Refused("another node is copying the state now; try again later")
        found = reader.metadata
        if request.offset > found.size:
            raise Refused(f"invalid offset: the snapshot has only {found.size} bytes")
        limit = self._state.settings.snapshot_chunk_bytes
        data = await self._in_thread(reader.read, request.offset, min(request.size, limit))
        if request.offset + len(data) >= found.size and reader is self._reader:
            self._reader = None
            self._in_thread(reader.close)
        return FetchResponse(
            found.last_included_index,
            found.last_included_term,
            found.configuration,
            found.size,
            found.checksum,
            data,
        )

    async def _take_newer(self) -> None:
        """Take a snapshot that is newer than any on the reseeding node. That node's snapshots may
        have diverged, and only a newer one can replace them. Raises SnapshotFailed."""
        try:
            index, _ = self._raft.propose([b""], EntryType.NO_OP)
        except (NotLeader, Busy) as error:
            raise SnapshotFailed(str(error)) from error
        with trio.move_on_after(_PIECE_TIMEOUT) as waited:
            await self._applier.when_applied(index)
        if waited.cancelled_caught:
            raise SnapshotFailed(
                f"entry {index} was not committed in time: a majority is unavailable or slow"
            )
        await self._snapshots.take()
