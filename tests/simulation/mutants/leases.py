"""Mutations of leases: simpler rules, each of which ends a lease while its holder relies on it."""

from __future__ import annotations

import math
import time
from collections.abc import Sequence
from contextlib import suppress
from sqlite3 import Cursor
from typing import Any

import msgspec
import trio

from raftd.api.base.access import Caller
from raftd.api.leases import leases as api
from raftd.api.leases import renewer
from raftd.api.leases.locks import Locks
from raftd.api.leases.sessions import LeaseValidity, Place, ServedSession
from raftd.errors import CallFailed, LeaseLost, NoQuorum
from raftd.node.requests import lease_times
from raftd.node.requests.lease_times import LeaseTimes
from raftd.node.requests.leases import Leases
from raftd.raft.state import LEADER
from raftd.state_machine.kv import leases as tables
from raftd.state_machine.kv.commands import LeaseAge, LeaseCommand, LeaseEnd, encode
from raftd.state_machine.kv.queries import Lease, LeasesFound
from raftd.state_machine.state_machine import Committed
from raftd.wire.client_messages import KeepAliveRequest, KeepAliveResponse
from tests.simulation.mutations import mutation
from tests.simulation.simulator.patches import Patches
from tests.simulation.stories import node as stories

# ---- the leader


@mutation("a keep-alive is answered without asking a majority", story=stories.sleeping_leader)
def keep_alive_without_a_round(patches: Patches) -> None:
    async def ask(self: Leases, *_: object, **__: object) -> int:
        await trio.lowlevel.checkpoint()
        return self._state.commit_index

    patches.set(Leases, "_ask_majority", ask)


@mutation("a keep-alive is answered because of earlier answers", story=stories.sleeping_leader)
def keep_alive_by_earlier_answers(patches: Patches) -> None:
    async def ask(self: Leases, *_: object, **__: object) -> int:
        await trio.lowlevel.checkpoint()
        if not self._core.raft.has_quorum():
            raise NoQuorum("nobody answers")
        return self._state.commit_index

    patches.set(Leases, "_ask_majority", ask)


@mutation("a leader says `gone` without asking a majority", story=stories.lease_of_the_next_leader)
def gone_without_a_round(patches: Patches) -> None:
    async def confirm(
        self: Leases, times: LeaseTimes, request: KeepAliveRequest, sender: str
    ) -> Any:
        if not (await self._find(request.ids)).leases:
            return KeepAliveResponse(request.ids, ())
        return await original(self, times, request, sender)

    original = patches.set(Leases, "_confirm", confirm)


@mutation("a keep-alive is answered after the end was proposed", story=stories.end_in_the_log)
def keep_alive_after_the_end(patches: Patches) -> None:
    patches.set(LeaseTimes, "end_index", lambda self, ids: 0)


@mutation("that a long lease was kept alive is not in the log", story=stories.long_lease)
def long_leases_in_memory(patches: Patches) -> None:
    async def renew(self: Leases, term: int, leases: Sequence[Lease]) -> None:
        await trio.lowlevel.checkpoint()

    patches.set(Leases, "_renew_long", renew)


@mutation(
    "a keep-alive is answered before the first entry of the term is committed",
    story=stories.end_in_the_log_of_an_old_leader,
)
def keep_alive_before_the_first_entry(patches: Patches) -> None:
    async def keep_alive(self: Leases, request: KeepAliveRequest, sender: str) -> KeepAliveResponse:
        times = self._count()
        if times is None:
            raise NoQuorum("it does not lead")
        return await self._confirm(times, request, sender)

    def count(self: Leases) -> LeaseTimes | None:
        if self._state.role is not LEADER:
            self._times = None
        elif self._times is None or self._times.term != self._state.current_term:
            self._times = LeaseTimes(self._state.current_term, trio.current_time())
        return self._times

    patches.set(Leases, "_keep_alive", keep_alive)
    patches.set(Leases, "_count", count)


@mutation("a leader goes on from the times of its last term", story=stories.leader_comes_back)
def times_of_an_earlier_term(patches: Patches) -> None:
    def count(self: Leases) -> LeaseTimes | None:
        times = self._times
        if self._state.role is not LEADER or times is None:
            return original(self) if times is None else None
        if self._applier.applied_index < self._state.term_start_index:
            return None
        if times.term != self._state.current_term:
            times.term = self._state.current_term
            times._checked_at = trio.current_time()  # else it would take this for a standstill
        return times

    original = patches.set(Leases, "_count", count)


@mutation("a new leader takes the leases that it finds for old ones", "locks")
def new_leader_gives_no_time(patches: Patches) -> None:
    def learn(self: LeaseTimes, found: LeasesFound, now: float) -> None:
        is_first = not self._leases
        original(self, found, now)
        if is_first:
            self._renewed = dict.fromkeys(self._renewed, -math.inf)
            self._checked_at = now

    original = patches.set(LeaseTimes, "learn", learn)


@mutation(
    "the leader does not wait longer than the holder, whose clock may be slower",
    story=stories.fast_leader,
)
def no_margin(patches: Patches) -> None:
    def end(self: LeaseTimes, lease: Lease) -> float:
        return self._renewed[lease.id] + lease.ttl_ms / 1000

    patches.set(LeaseTimes, "_end", end)


@mutation(
    "the end of a lease is sent to the new leader, and has an effect in any term",
    story=stories.leader_comes_back,
)
def end_is_forwarded(patches: Patches) -> None:
    def count(self: Leases) -> LeaseTimes | None:
        return original_count(self) if self._state.role is LEADER else self._times

    def append(self: Leases, command: LeaseEnd | LeaseAge) -> int:
        self._writes.propose(encode(command), uid=0, timeout=5)
        return self._state.log.last_index + 1

    def apply(cursor: Cursor, entry: Committed, command: LeaseCommand) -> Any:
        if isinstance(command, LeaseEnd):
            command = msgspec.structs.replace(command, term=entry.term)
        return original_apply(cursor, entry, command)

    original_count = patches.set(Leases, "_count", count)
    patches.set(Leases, "append", append)
    original_apply = patches.set(tables, "apply", apply)


@mutation("short leases have no margin", story=stories.short_leases_and_a_fast_leader)
def no_margin_for_short_leases(patches: Patches) -> None:
    patches.set(lease_times, "MARGIN_PART", math.inf)


@mutation("short leases have a margin of a second", story=stories.short_lock_of_a_dead_host)
def margin_does_not_scale(patches: Patches) -> None:
    patches.set(lease_times, "MARGIN_PART", 1)


@mutation("the leader looks at short leases once a second", story=stories.short_lock_of_a_dead_host)
def looks_do_not_scale(patches: Patches) -> None:
    async def pause(self: Leases) -> None:
        await trio.sleep(1)

    patches.set(Leases, "_pause", pause)


# ---- the holder's node


@mutation(
    "short sessions are kept alive once a second", story=stories.short_session_and_failing_leaders
)
def keep_alives_do_not_scale(patches: Patches) -> None:
    patches.set(renewer, "tick", lambda ttl_ms: 1.0)


@mutation("a lease is counted from the arrival of the answer", story=stories.slow_answers)
def lease_counts_from_the_answer(patches: Patches) -> None:
    async def keep_alive(self: api.Leases, lease: int, **options: Any) -> LeaseValidity:
        held = await original(self, lease, **options)
        return LeaseValidity.since(self._renewer.boot_clock(), lease, held.ttl_ms)

    original = patches.set(api.Leases, "keep_alive", keep_alive)


@mutation("a session is counted from the arrival of the answer", story=stories.slow_answers)
def session_counts_from_the_answer(patches: Patches) -> None:
    async def tell(self, ids: Sequence[int], _: float, *others: Any) -> None:
        await original(self, ids, self.boot_clock(), *others)

    original = patches.set(renewer.SessionRenewer, "_notify", tell)


@mutation("the holder's clock stands still while it sleeps", story=stories.sleeping_leader)
def holder_counts_monotonic_time(patches: Patches) -> None:
    patches.set(api, "CLOCK", time.CLOCK_MONOTONIC)


@mutation("a waiter does not look at its own key", story=stories.waiter_without_a_key)
def waiter_ignores_its_key(patches: Patches) -> None:
    async def look(
        self: Locks, lock: bytes, session: ServedSession, token: int, holders: int
    ) -> None:
        await trio.sleep(0.2)
        claims = await self.list(lock, stale=False, caller=Caller(0), timeout=5)
        session.move(Place(sum(claim.token < token for claim in claims), token))

    async def follow(*arguments: Any) -> None:
        while True:
            with suppress(CallFailed):
                await look(*arguments)

    patches.set(Locks, "_follow", follow)


@mutation("a resumed session has its full time without a new keep-alive", story=stories.late_resume)
def resumed_without_a_keep_alive(patches: Patches) -> None:
    async def resume(self: api.Leases, lease: int, caller: Caller, timeout: float) -> LeaseValidity:
        found = await self._finder.one_of(lease, caller, timeout)
        if found is None:
            raise LeaseLost(lease, "it is gone")
        return LeaseValidity.since(self._renewer.boot_clock(), lease, found.ttl_ms)

    patches.set(api.Leases, "_resume", resume)


@mutation("a node that ends revokes the leases of its clients", "locks")
def sessions_end_with_the_node(patches: Patches) -> None:
    def session(self: api.Leases, **options: Any) -> Any:
        return original(self, **(options | {"has_left": lambda: True}))

    original = patches.set(api.Leases, "session", session)
