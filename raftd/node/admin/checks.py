"""Raises the feature level and compares the members' states. Only the leader does this.

It asks all members for their status, and writes the result into the log.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Mapping
from contextlib import suppress

import trio

from raftd.node.admin.poll import poll
from raftd.node.admin.reports import NodeReport
from raftd.node.admin.status import StatusReporter
from raftd.node.core import Core
from raftd.node.peers.peers import Peers
from raftd.raft import quorum
from raftd.raft.log import EntryType
from raftd.raft.raft import Busy, NotLeader
from raftd.raft.state import Role
from raftd.state_machine import features
from raftd.state_machine.state_hash import TABLES, Context, check_payload, context_of

log = logging.getLogger("raftd.node")

_TIMEOUT = 1.0
_SOON = 0.1
"""Seconds until the leader checks again whether all members respond."""
_LINGER = 0.2
"""Seconds for which the baseline waits for further members after a majority has responded."""
_DAY = 86_400.0


class Checks:
    """Polls the members every `check_interval` seconds while this node is the leader, unless there
    is nothing to compare."""

    def __init__(self, core: Core, peers: Peers, status: StatusReporter) -> None:
        self._core = core
        self._raft = core.raft
        self._state = core.state
        self._machine = core.machine
        self._wall_clock = core.clock.now
        self._interval = core.settings.check_interval
        self._peers = peers
        self._status = status
        self._logged: tuple[int, ...] = ()
        """The last disagreement that was logged: the check's index, then the hashes."""
        self._answering: set[str] = set()
        """The members that responded last time. While a member is down, the others are asked for
        their level only when this set changes."""
        self._compared = 0
        """The last check of the tables for which all members have reported their hash."""
        self._differing: set[tuple[int, str]] = set()
        """(check, node) for each node that was told that its tables have diverged."""
        self._mark = (0, 0)
        """The index and the term of the last mark that this node has proposed."""

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._raise_level)
            await self._compare_states()

    async def _raise_level(self) -> None:
        """Raise the cluster's feature level until it is the highest that this node supports."""
        core, state = self._core, self._state
        while context_of(self._machine).level < core.settings.feature_level:
            if state.role is not Role.LEADER:
                await core.roles_changed.park()
            elif self._machine.last_applied < state.term_start_index:
                await core.progressed.park()  # an earlier leader may have raised it
            elif await self._offer():
                with trio.move_on_after(self._interval):
                    await core.roles_changed.park()
            else:
                await trio.sleep(_SOON)

    async def _offer(self) -> bool:
        """Propose the highest common level, if it is new. Returns whether enough members responded.

        Writes wait for the baseline, so a majority is enough for that. Higher levels need all
        members. A host that has not used its token does not count: it cannot join if it is older.
        """
        level = context_of(self._machine).level
        if level < features.BASELINE:
            reports = await self._ask_majority()
            is_enough = self._is_majority(reports)
        elif self._is_member_still_down():
            return False
        else:
            reports = await self._ask_all()
            is_enough = self._is_everybody(reports)
        if not is_enough:
            return False
        supported = min(report.supports for report in reports.values())
        if not self._is_everybody(reports):
            supported = min(supported, features.BASELINE)
        if supported >= features.BASELINE and supported > context_of(self._machine).level:
            self._propose(EntryType.FEATURES, features.encode(supported))
        return True

    def _is_member_still_down(self) -> bool:
        """Return whether a member is silent, and the same members respond as at the last call."""
        answering = {name for name, each in self._state.progress.items() if each.answers}
        before, self._answering = self._answering, answering
        silent = self._state.progress.keys() - answering
        return answering == before and not silent.isdisjoint(self._state.configuration.joined)

    def _is_majority(self, reports: Mapping[str, NodeReport]) -> bool:
        """Return whether this node and the members in `reports` are a majority of the voters."""
        responding = {self._state.name, *reports}
        return quorum.has_majority(self._state.configuration, lambda name: name in responding)

    def _is_everybody(self, reports: Mapping[str, NodeReport]) -> bool:
        return reports.keys() >= set(self._state.configuration.joined)

    async def _compare_states(self) -> None:
        while True:
            await trio.sleep(self._interval)
            if self._state.role is not Role.LEADER:
                continue
            context = context_of(self._machine)
            if self._is_day_over(context):
                self.mark_tables()
            elif context.wants_check or context.tables.index != self._compared:
                reports = await self._ask_all()
                self._decide(context, reports)

    def mark_tables(self) -> None:
        """Make all members hash their tables, unless that is already under way. This does nothing
        on a follower."""
        index, term = self._mark
        if term == self._state.current_term and index > self._machine.last_applied:
            return
        if context_of(self._machine).level >= features.CHECKS:
            with suppress(NotLeader, Busy):  # the caller tries again later
                self._mark = self._raft.propose([check_payload(of=TABLES)], EntryType.CHECK)

    def _is_day_over(self, context: Context) -> bool:
        """Return whether a day has passed since the last comparison of the tables, or the clock was
        set back by a day."""
        past = self._wall_clock() - context.tables.time_ms / 1000
        return context.level >= features.CHECKS and abs(past) >= _DAY

    def _decide(self, context: Context, reports: dict[str, NodeReport]) -> None:
        """Propose the next step that the reports allow."""
        if self._state.role is not Role.LEADER:
            return
        if context.wants_check and not context.check_index:
            self._propose(EntryType.CHECK, check_payload())
        elif context.wants_check:
            index = context.check_index
            value = self._agreed(
                index,
                {
                    name: report.check_hash
                    for name, report in reports.items()
                    if report.check_index == index
                },
            )
            if value is not None:
                self._propose(EntryType.CHECK, check_payload(index, value))
        if context.tables.index != self._compared:
            self._compare_tables(context.tables.index, reports)

    def _compare_tables(self, index: int, reports: dict[str, NodeReport]) -> None:
        hashes = hashes_at(index, reports)
        # A member with corrupt files must not help to outvote a member whose disk is sound.
        sound = {name: found for name, found in hashes.items() if not reports[name].is_suspect}
        value = self._agreed(index, sound)
        if value is None:
            return
        differing = {(index, name) for name, found in hashes.items() if found != value}
        if differing - self._differing:
            self._differing = differing
            self._propose(EntryType.CHECK, check_payload(index, value, of=TABLES))
        if hashes.keys() >= set(self._state.configuration.joined):
            self._compared = index

    def _agreed(self, index: int, hashes: dict[str, int]) -> int | None:
        """Return the hash that a majority of the voters had at that check, or None."""
        voters = self._state.configuration.voters
        values = Counter(value for name, value in hashes.items() if name in voters)
        if not values:
            return None
        value, count = values.most_common(1)[0]
        if count >= quorum.size(voters):
            return value
        if len(values) > 1 and (index, *values) != self._logged:
            self._logged = (index, *values)
            log.critical(
                "the nodes have different states at entry %d, and no majority agrees: %s",
                index,
                ", ".join(f"{name} has {value:08x}" for name, value in hashes.items()),
            )
        return None

    def _propose(self, kind: EntryType, payload: bytes) -> None:
        with suppress(NotLeader, Busy):  # the leader tries again later
            self._raft.propose([payload], kind)

    async def _ask_all(self) -> dict[str, NodeReport]:
        """Return the reports of this node and of all members that respond in time."""
        state = self._state
        reports = {state.name: self._status.report()}
        reports.update(await poll(self._peers, state.peers, _TIMEOUT))
        return reports

    async def _ask_majority(self) -> dict[str, NodeReport]:
        """Like `_ask_all`, but wait only briefly for members that a majority does not need."""
        state = self._state
        reports = await poll(
            self._peers, state.peers, _TIMEOUT, is_enough=self._is_majority, linger=_LINGER
        )
        return {state.name: self._status.report(), **reports}


def hashes_at(index: int, reports: Mapping[str, NodeReport]) -> dict[str, int]:
    """Return the hashes of the tables that the members have computed for the mark at `index`."""
    return {
        name: report.tables.hash
        for name, report in reports.items()
        if report.tables.index == index and report.tables.hash
    }
