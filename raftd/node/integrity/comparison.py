"""`Comparison.run` compares this node's tables with those of the other members, now.

The state has no checksums, and SQLite's quick check does not cover values. Only another member can
show that a value is right. This is the daily comparison (raftd.state_machine.state_hash), except
that this node asks the leader for the mark, and then collects the hashes itself.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress

import trio

from raftd.node.admin.checks import Checks, hashes_at
from raftd.node.admin.poll import poll
from raftd.node.applying.upkeep import Upkeep
from raftd.node.core import Core
from raftd.node.peers.peers import PeerRefused, Peers
from raftd.raft import quorum
from raftd.state_machine import features
from raftd.state_machine.state_hash import Diverged, Tables, context_of
from raftd.transport.transport import Unreachable
from raftd.wire.client_messages import ReportRequest

MARK_TIMEOUT_S = 10.0
"""How long this node waits for the mark. That is enough for an election."""
HASH_TIMEOUT_S = 10.0
SLOWER_FACTOR = 4
"""The others have HASH_TIMEOUT_S for their hashes, plus this multiple of this node's own time."""
_CALL_TIMEOUT_S = 1.0
_POLL_INTERVAL_S = 0.1


class Comparison:
    def __init__(self, core: Core, peers: Peers, checks: Checks, upkeep: Upkeep) -> None:
        self._core = core
        self._state = core.state
        self._health = core.health
        self._peers = peers
        self._checks = checks
        self._upkeep = upkeep

    async def run(self) -> bool:
        """Return whether a majority of the voters confirms the tables, with at least one other
        member. Any other result is recorded in `Health`, unless no comparison is ever possible."""
        has_checks = context_of(self._core.machine).level >= features.CHECKS
        if not (has_checks and self._witnesses):
            self._health.end_doubt()
            return False
        if not await self._mark():
            self._note_no_result()
            return False
        began = trio.current_time()
        await self._upkeep.wait_for_hash()
        patience_s = HASH_TIMEOUT_S + SLOWER_FACTOR * (trio.current_time() - began)
        return self._judge(*await self._collect(trio.current_time() + patience_s))

    @property
    def _witnesses(self) -> list[str]:
        """The members whose tables are not a copy of the unconfirmed state."""
        return [name for name in self._state.peers if name not in self._health.copied_to]

    @property
    def _tables(self) -> Tables:
        return context_of(self._core.machine).tables

    async def _mark(self) -> bool:
        """Ask for a new mark, and return whether this node has applied one in time."""
        before = self._tables.index
        with trio.move_on_after(MARK_TIMEOUT_S):
            while self._tables.index <= before:
                await self._ask_leader()
                with trio.move_on_after(_CALL_TIMEOUT_S):
                    while self._tables.index <= before:
                        await self._core.progressed.park()
        return self._tables.index > before

    async def _ask_leader(self) -> None:
        leader = self._state.leader
        if leader == self._state.name:
            self._checks.mark_tables()
        elif leader is not None:
            with suppress(Unreachable, PeerRefused):
                await self._peers.call(leader, ReportRequest(compare=True), _CALL_TIMEOUT_S)

    async def _collect(self, deadline: float) -> tuple[int, dict[str, int]]:
        """Return the newest mark, and the members' hashes at that mark, including this node's.

        Wait until a majority agrees, until no responding member is still working on its hash, or
        until `deadline`. Another member's repair can cause a newer mark in the meantime."""
        while True:
            reports = await poll(self._peers, self._witnesses, _CALL_TIMEOUT_S)
            own = self._tables
            hashes = hashes_at(own.index, reports)
            waiting = [name for name in reports.keys() - hashes.keys() if not reports[name].problem]
            if own.hash:
                hashes[self._state.name] = own.hash
            can_compare = bool(own.hash) and len(hashes) > 1
            is_complete = not waiting or self._majority_hash(hashes) is not None
            if (can_compare and is_complete) or trio.current_time() >= deadline:
                return own.index, hashes
            await trio.sleep(_POLL_INTERVAL_S)

    def _majority_hash(self, hashes: Mapping[str, int]) -> int | None:
        for value in hashes.values():
            names = {name for name in hashes if hashes[name] == value}
            if quorum.has_majority(self._state.configuration, names.__contains__):
                return value
        return None

    def _judge(self, index: int, hashes: Mapping[str, int]) -> bool:
        own = hashes.get(self._state.name)
        if own is None:
            self._note_no_result()
            return False
        majority = self._majority_hash(hashes)
        differing = sorted(name for name in hashes if hashes[name] != own)
        has_witness = len(hashes) - len(differing) > 1
        if majority == own and has_witness:
            self._health.end_doubt()
            return True
        if majority is not None and majority != own:
            self._health.diverged(Diverged(index, own, majority))
        elif differing:
            self._health.doubt_state(differing)
        else:
            self._note_no_result()
        return False

    def _note_no_result(self) -> None:
        """Keep an earlier dispute, because silence settles nothing, unless its members are gone."""
        members = self._state.configuration.members
        self._health.doubt_state([name for name in self._health.disputed_by if name in members])
