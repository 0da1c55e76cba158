"""Clients that take turns with one lock, and what must hold for them by the true time.

a lease lasts as promised    it is not ended or revoked before the time that its holder was told
one holder                   no two clients rely on the lock at once
a loss is true               a holder is told that its lease is gone only when it is, or is closed
an old token is refused      no write with it has an effect after one with a newer token
dead leases end              within the bound, when nothing is broken

Each client has a session on one node, as on the same host. If the node ends, it relies on its lease
for as long as it was told, and resumes the session. Some clients stop without a word, and some also
renew their lease with an explicit keep-alive, with or without the grace period.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import TYPE_CHECKING

import trio

from raftd.api.base.access import Caller
from raftd.api.kv.store import Store
from raftd.api.leases import ttls
from raftd.api.leases.leases import Leases
from raftd.api.leases.renewer import SessionRenewer
from raftd.api.leases.sessions import LeaseValidity, ServedSession
from raftd.errors import CallFailed, LeaseLost
from raftd.state_machine.kv.commands import (
    Changed,
    Compare,
    LeaseClose,
    LeaseEnd,
    LeaseExpire,
    LeaseGrant,
    LeaseRevoke,
    Put,
    Txn,
    decode_command,
    decode_result,
)
from raftd.state_machine.state_machine import Committed
from raftd.storage.disk import DirectoryDamaged, StorageFailed
from tests.simulation.simulator.patches import Patches
from tests.simulation.simulator.threads import Killed
from tests.simulation.simulator.violation import Violation
from tests.simulation.simulator.virtual_time import Clock

if TYPE_CHECKING:
    from tests.simulation.simulator.process import Process
    from tests.simulation.simulator.world import World

NAME = b"lock"
END_TAGS = {each.__struct_config__.tag for each in (LeaseRevoke, LeaseEnd, LeaseClose, LeaseExpire)}
"""Of the commands that close or end leases."""
POLL = 0.2
EXPECTED_ERRORS = (CallFailed, Killed, StorageFailed, DirectoryDamaged)


class WatchedLeases(Leases):
    """Those of one node. `locks` hears of every promise, even if the client is told too late."""

    min_ttl_ms = 1

    def _session_grant(self, ttl_ms: int | None, reserve_ms: int) -> LeaseGrant:
        """Accept any TTL. Leases that are too short for a real holder must be safe, too."""
        with Patches() as patches:
            patches.set(ttls, "check_session", lambda *_: None)
            grant = super()._session_grant(ttl_ms, reserve_ms)
        is_direct = self._world.now >= self._world.plan.direct_from
        return grant if is_direct else LeaseGrant(grant.ttl_ms)

    def __init__(self, locks: Locks, process: Process) -> None:
        clock, world = process.host.lease_clock, process.world
        super().__init__(process.node, Store(process.node), lambda: clock.local(world.now))
        self._world = world
        self._renewer = WatchedRenewer(locks, process, self._renewer.boot_clock)


class WatchedRenewer(SessionRenewer):
    def __init__(self, locks, process, boot_clock):
        super().__init__(process.node, boot_clock)
        self._locks = locks
        self._process = process

    async def _notify(self, ids, sent, grace, lost):
        await super()._notify(ids, sent, grace, lost)
        if grace and ids:
            self._process.world.count("renewal with grace")
        for id_ in ids:
            if id_ in self.sessions and not self._process.is_dead:
                self._locks.promise(self._process, self.sessions[id_].held)


class Locks:
    """`clients` are none in most runs."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.clients = [LockClient(world, self, number) for number in range(world.plan.lockers)]
        self._leases: dict[Process, Leases] = {}
        self._applied = 0
        self._promised: dict[int, dict[Clock, int]] = {}
        """The latest time that a holder of each lease was told, for each host's clock."""
        self._given_back: set[int] = set()
        self.gone: set[int] = set()
        self.closed: set[int] = set()
        self._writes: list[tuple[int, int]] = []
        """Revisions and tokens."""

    def start(self, nursery: trio.Nursery) -> None:
        """The hosts' clocks differ, as much as the leader allows for."""
        plan, now = self._world.plan, self._world.now
        for number, host in enumerate(self._world.nodes.values() if self.clients else ()):
            if plan.slewed:
                host.slew(now, 1.1 if number % 2 else 0.9)
            else:
                host.clock.set_rate(now, plan.clock_rate(host.name))
        for client in self.clients:
            nursery.start_soon(client.run)

    def stop(self) -> None:
        for client in self.clients:
            client.stopped = True

    def leases(self, process: Process) -> Leases:
        if process not in self._leases:
            self._leases[process] = WatchedLeases(self, process)
        return self._leases[process]

    def promise(self, process: Process, held: LeaseValidity) -> None:
        """The holder may rely on the lease until then."""
        if held.id in self._given_back and held.is_direct:
            return  # voters that have not applied the revocation may still renew it for a moment
        times, clock = self._promised.setdefault(held.id, {}), process.host.lease_clock
        times[clock] = max(times.get(clock, 0), held.until_ms)
        if held.id in self.gone:
            with self._world.judging:
                self._check(held.id, "was ended before that")

    def seconds_left(self, lease: int) -> float:
        """Return for how long a holder still relies on the lease, by its own clock."""
        times, now = self._promised.get(lease, {}), self._world.now
        return max((until / 1000 - clock.local(now) for clock, until in times.items()), default=0)

    def give_back(self, lease: int) -> None:
        """Its holder or an administrator revokes the lease, which cancels all promises."""
        self._given_back.add(lease)
        self._promised.pop(lease, None)

    def applied(self, entries: Sequence[Committed], results: Sequence[bytes]) -> None:
        """By some node. Only the first one counts."""
        for entry, result in zip(entries, results, strict=True):
            if entry.index <= self._applied:
                continue
            self._applied = entry.index
            if entry.body and entry.body[1] in END_TAGS:
                changed = decode_result(result)
                if isinstance(changed, Changed) and changed.existed:
                    self._close_or_end(entry)

    def _close_or_end(self, entry: Committed) -> None:
        assert entry.body is not None
        match decode_command(entry.body):
            case LeaseClose(id_, _):
                self.closed.add(id_)
            case LeaseExpire(ids):
                self._world.count("direct lease expired")
                self.closed.update(ids)
            case LeaseEnd(_, leases):
                self._end(entry, [id_ for id_, _ in leases], "lease ended")
            case LeaseRevoke(ids):
                self._end(entry, ids, "lease revoked")

    def _end(self, entry: Committed, ids: Sequence[int], how: str) -> None:
        self.gone.update(ids)
        for id_ in ids:
            self._world.count(how)
            self._check(id_, f"is ended by entry {entry.index} of term {entry.term}")

    def _check(self, lease: int, what: str) -> None:
        if (left := self.seconds_left(lease)) > 0:
            raise Violation(
                "a lease lasts as promised",
                f"lease {lease} {what}, and its holder relies on it for another {left:.3f} s",
            )

    def lost(self, error: LeaseLost) -> None:
        if error.lease not in self.gone and error.lease not in self.closed:
            raise Violation("a loss is true", f"{error}, but nothing has ended it")

    def held(self, holder: LockClient) -> None:
        """The client relies on the lock from now on, or still does."""
        for other in self.clients:
            if other is not holder and other.relies:
                raise Violation("one holder", f"{holder} relies on the lock, and so does {other}")

    def written(self, revision: int, token: int) -> None:
        for earlier, other in self._writes:
            if (earlier < revision) != (other <= token) and other != token:
                raise Violation(
                    "an old token is refused",
                    f"token {token} at revision {revision}, token {other} at {earlier}",
                )
        self._writes.append((revision, token))

    async def settle(self) -> None:
        """All clients have stopped, and nothing is broken. Raises Violation."""
        plan = self._world.plan
        if not self.clients or plan.clock_error > 1:
            return
        end = self._world.now + plan.longest_lease + 1.0
        if plan.lasting:  # the sessions of majority.py have a longer TTL
            end += max(0.0, plan.least_ttl - plan.lease_ms / 1000) * (1 + plan.clock_error)
        while self._has_leases():
            if self._world.now > end:
                raise Violation("dead leases end", "nobody keeps a lease alive, and it goes on")
            await trio.sleep(POLL)

    def _has_leases(self) -> bool:
        """Return whether a member still has a lease. A node that cannot start applies nothing."""
        hosts = [host for host in self._world.insiders() if not host.excluded]
        return any(host.machine and host.machine.leases() for host in hosts)


class LockClient:
    def __init__(self, world: World, locks: Locks, number: int) -> None:
        self._world = world
        self._locks = locks
        self._random = Random(f"lock {world.plan.seed} {number}")
        self._name = world.plan.names[number % world.plan.nodes]
        self._lease: int | None = None
        self._clock = Clock(0.0)
        self._until_ms = 0
        self._token = 0
        """0 while it does not hold the lock."""
        self._tokens: list[int] = []
        """All that it has ever had."""
        self._has_left = False
        self.stopped = False

    def __repr__(self) -> str:
        return f"the client on {self._name} with token {self._token}"

    @property
    def relies(self) -> bool:
        return self._token > 0 and self._clock.local(self._world.now) * 1000 < self._until_ms

    async def run(self) -> None:
        while not self.stopped:
            await trio.sleep(self._random.expovariate(4.0))
            host = self._world.nodes[self._name]
            if host.process is None or host.excluded:
                continue
            self._has_left = False
            try:
                await host.process.order(self._connect, host.process)
            except EXPECTED_ERRORS as error:
                self._world.say(f"{self}: {error!r}")
            except Exception as error:
                self._world.fail(error)

    async def _connect(self, process: Process) -> None:
        """In the node's process, like the handler of a call on its socket."""
        plan = self._world.plan
        timeout = plan.settings.election_timeout[1]
        try:
            async with self._locks.leases(process).session(
                caller=Caller(1),
                resume=self._lease,
                ttl_ms=plan.lease_ms,
                timeout=timeout,
                has_left=lambda: self._has_left,
            ) as session:
                self._lease = session.id
                self._world.count(
                    "direct session" if session.held.is_direct else "leader's session"
                )
                self._locks.promise(process, session.held)
                await self._take(process, session.id, timeout)
                while not self._is_done:
                    await self._look(process, session)
                    if self._random.random() < 0.05:
                        await self._renew_explicitly(process, session.id, timeout)
                    with trio.move_on_after(POLL):
                        await session.next()
                self._leave()
        except LeaseLost as error:
            self._lease, self._token = None, 0
            with self._world.judging:
                self._locks.lost(error)

    @property
    def _is_done(self) -> bool:
        return self.stopped or (self.relies and self._random.random() < 0.2)

    async def _renew_explicitly(self, process: Process, lease: int, timeout: float) -> None:
        leases = self._locks.leases(process)
        renew = self._random.choice((leases.keep_alive, leases.extend))
        self._locks.promise(process, await renew(lease, caller=Caller(1), timeout=timeout))

    async def _take(self, process: Process, lease: int, timeout: float) -> None:
        key = b"%s/%x" % (NAME, lease)
        txn = Txn((Compare(key, "created", "=", 0),), (Put(key, b"", lease),))
        await Store(process.node).txn(txn, caller=Caller(1), timeout=timeout)

    async def _look(self, process: Process, session: ServedSession) -> None:
        """The local node decides: the client's key exists, and is the oldest."""
        store = Store(process.node)
        timeout = self._world.plan.settings.election_timeout[1]
        found = await store.range(NAME + b"/", stale=True, caller=Caller(0), timeout=timeout)
        oldest = min(found.items, key=lambda item: item.created, default=None)
        if oldest is None or oldest.lease != session.id:
            return
        self._clock, self._until_ms = process.host.lease_clock, session.until_ms
        self._token = oldest.created
        if not self.relies:
            return
        with self._world.judging:
            self._locks.held(self)
        if self._token not in self._tokens:
            self._world.count("lock taken")
            self._tokens.append(self._token)
        if self._random.random() < 0.3:
            await self._write(store, self._random.choice(self._tokens), timeout)

    async def _write(self, store: Store, token: int, timeout: float) -> None:
        """At times with an old token, as if the client had slept since."""
        txn = Txn((Compare(NAME, "held", "=", token),), (Put(b"guarded", b"%d" % token),))
        outcome = await store.txn(txn, caller=Caller(1), timeout=timeout)
        if not outcome.failed:
            with self._world.judging:
                self._locks.written(outcome.revision, token)

    def _leave(self) -> None:
        """It gives the lock back, or its host dies."""
        assert self._lease is not None
        if self._random.random() < 0.5:
            self._has_left = True
            self._locks.give_back(self._lease)
            self._token = 0
        self._lease = None
