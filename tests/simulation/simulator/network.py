"""Messages between nodes, and all that may happen to them on the way.

`Port` is what a node has in place of raftd.transport.transport.Transport: a request, and one answer
or none. Requests of the algorithm may arrive twice. Others need no protection against that, because
the transport never sends anything twice. But a node itself may send clients' commands again, and
sends its renewals twice while it has a spare connection.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from random import Random
from typing import TYPE_CHECKING, Any

import trio

from raftd.raft.messages import Request, RequestVoteRequest, RequestVoteResponse
from raftd.scheduler.future import Future
from raftd.scheduler.scheduler import Timer
from raftd.state_machine import features
from raftd.transport import spares
from raftd.transport.dialers import RETRY_DELAYS
from raftd.transport.transport import RECEIVERS, Unreachable
from raftd.transport.trust import OwnKey, Trust, VerifiedPeer
from raftd.wire import codec
from raftd.wire.client_messages import ForwardRequest, SessionsRequest
from tests.simulation.simulator.threads import Killed
from tests.simulation.simulator.violation import Violation

if TYPE_CHECKING:
    from tests.simulation.simulator.process import Process
    from tests.simulation.simulator.world import World

REFUSED_QUICKLY = 0.5
"""Share of requests to a node that is down whose sender learns of it at once."""
Vote = RequestVoteRequest | RequestVoteResponse
Handler = Callable[[bytes, VerifiedPeer | None], Future[bytes | None]]


class Call:
    """One request under way."""

    __slots__ = ("answer", "is_bulk", "request", "sender", "shown", "timer", "to")

    def __init__(self, sender: Process, to: str, request: bytes) -> None:
        self.sender = sender
        self.shown = sender.port.shown
        self.to = to
        self.is_bulk = False
        self.request = request
        self.answer: Future[bytes] = Future()
        self.timer = Timer(bool)

    def fail(self, why: str, sent: bool = True) -> None:
        self.timer.cancel()
        self.answer.fail(Unreachable(why, sent=sent))

    def succeed(self, answer: bytes) -> None:
        self.timer.cancel()
        self.answer.set(answer)


class Port:
    """One process's end of the network."""

    def __init__(self, process: Process, network: Network) -> None:
        self._process = process
        self._network = network
        self._peers: set[str] = set()
        self._calls: dict[Call, None] = {}
        self._spares: dict[str, float] = {}
        """When each spare connection was opened."""
        self.handler: Handler | None = None
        self.on_peer_exit: Callable[[str], object] = bool
        self.receivers = RECEIVERS
        """Those that are free. Without one, a request is lost."""
        self.anonymous = None
        self.is_closing = False
        """Whether `serve` has ended. The real transport then sends no more requests."""
        self.shown: VerifiedPeer | None = None
        """Its own certificate. None without TLS."""
        self.trust = Trust()
        self.answering: dict[str, VerifiedPeer | None] = {}
        self.refusing: set[str] = set()

    async def serve(
        self,
        handler: Handler,
        *,
        task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        self.handler = handler
        task_status.started()
        try:
            await trio.sleep_forever()
        finally:
            self.is_closing = True

    def _spare_age(self, name):
        return trio.current_time() - self._spares.get(name, -math.inf)

    def reconnect_if_dead(self, name):
        pass

    def has_spare(self, name):
        return self._spare_age(name) < spares.LIFETIME

    async def open_spare(self, name, max_age):
        link = self._process.name, name
        is_cut = {link, link[::-1]} & self._network.cut or link in self._network.blocked
        if is_cut or name not in self._peers or self._spare_age(name) < max_age:
            return False
        if all(each.name != name for each in self._process.world.up):
            return False
        self._spares[name] = trio.current_time()
        return True

    def call(
        self, peer: str, request: bytes, timeout: float, *, bulk=False, spare=False
    ) -> Future[bytes]:
        if spare:
            self._process.world.count("renewal on a spare connection")
        call = Call(self._process, peer, request)
        call.is_bulk = bulk and b"forward?" not in request
        if peer not in self._peers:
            call.fail(f"no address of {peer} is known", sent=False)
            return call.answer
        self._calls[call] = None
        late = trio.current_time() + timeout
        why = f"{peer} does not answer"
        call.timer = self._process.scheduler.at(late, partial(self.end, call, call.fail, why))
        self._network.request(call)
        return call.answer

    def end(self, call: Call, how: Callable[..., None], *args: Any, **kwargs: Any) -> None:
        """Only the first end of a call counts."""
        if call in self._calls:
            del self._calls[call]
            how(*args, **kwargs)

    def set_peer(self, name: str, address: str) -> None:
        del address
        self._peers.add(name)

    def remove_peer(self, name: str) -> None:
        """Calls to it that are under way fail."""
        self._peers.discard(name)
        self._spares.pop(name, None)
        for call in [call for call in self._calls if call.to == name]:
            self.end(call, call.fail, f"{name} was removed")

    def report_exit(self, name: str) -> None:
        """The connection to this peer has closed, and a new one was refused."""
        for call in [call for call in self._calls if call.to == name]:
            self.end(call, call.fail, f"the connection to {name} was closed")
        if name in self._peers:
            self.on_peer_exit(name)

    def break_connections(self) -> None:
        """Everything under way is lost, and is known to be."""
        for call in list(self._calls):
            self.end(call, call.fail, f"the connection to {call.to} broke")

    def trouble_with(self, name: str) -> str | None:
        del name
        return None

    def caller(self) -> str:
        return "192.0.2.4"

    def refuse_revoked(self, revoked: str) -> None:
        """Nobody revokes certificates."""

    async def check_revoked(self, revoked: str) -> None:
        """Nor here."""

    def set_trust(self, trust: Trust) -> None:
        self.trust = trust

    def use_key(self, key: OwnKey) -> None:
        self.shown = VerifiedPeer(self._process.name, key.certificate)
        self._process.world.count("new key")
        self.break_connections()

    def certified(self, name: str) -> VerifiedPeer | None:
        return self.answering.get(name)

    def is_refused_by(self, name: str) -> bool:
        return name in self.refusing

    def serve_anonymous(self, handler) -> None:
        self.anonymous = handler

    async def call_anonymous(self, name: str, request: bytes) -> bytes:
        other = self._process.world.nodes[name].process
        is_cut = {(name, self._process.name), (self._process.name, name)} & self._network.cut
        if other and other.port.anonymous and not is_cut and self.trust.accepts(other.port.shown):
            call = Call(self._process, name, request)
            answer = other.order(other.port.anonymous, request, "192.0.2.9")
            answer.when_done(partial(self._process.enter, call.answer.follow))
            with suppress(Killed):
                return await call.answer
        raise Unreachable(f"{name} accepts no anonymous requests")


class Network:
    """`cut`: (from, to) pairs where nothing gets through."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._random = world.random
        plan = world.plan
        self._exit_random = Random(f"exits {plan.seed}")
        self._latency = plan.latency
        self.drop = plan.rates.get("drop", 0.0)
        self.duplicate = plan.rates.get("duplicate", 0.0)
        self.delay = plan.rates.get("delay", 0.0)
        self.late_votes = plan.rates.get("late votes", 0.0)
        self._long_delays = plan.long_delays
        self._timeout = plan.settings.election_timeout[1]
        self.cut: set[tuple[str, str]] = set()
        self.blocked: set[tuple[str, str]] = set()
        """(from, to) pairs where a firewall drops requests, but not answers."""
        self.starved: set[str] = set()
        """Hosts that get only small messages: none with entries or a part of a snapshot."""
        self.detour: Callable[[object], float] | None = None
        """How many seconds longer a message takes. With math.inf, it is lost."""
        self.lets_through: Callable[[str, str, SessionsRequest], bool] | None = None
        """Decides by sender, receiver and content which requests about sessions arrive."""
        self.links: dict[tuple[str, str], Callable[[int], float]] = {}
        """Degraded (from, to) pairs. Each returns the extra seconds for a message of that size."""
        self._arrivals: dict[tuple[str, str], float] = {}
        self.messages = 0
        self._batches: set[tuple[int, int]] = set()
        """Run and number of the batches of commands that were forwarded."""

    def heal(self) -> None:
        """From now on no message is lost or overtakes another. Whoever still waits for one that was
        lost is told, as TCP does."""
        self.cut.clear()
        self.blocked.clear()
        self.starved.clear()
        self.links.clear()
        self.detour = self.lets_through = None
        self.drop = self.duplicate = self.delay = self.late_votes = 0.0
        for process in self._world.up:
            process.enter(process.port.break_connections)

    def close_connections(self, name: str) -> None:
        """A process has exited on a running host. The others notice that when they reconnect."""
        for process in self._world.up:
            delay = RETRY_DELAYS[0] + self._latency * self._exit_random.uniform(3.0, 9.0)
            self._world.after(delay, self._reconnect, process, name)

    def _reconnect(self, process: Process, name: str) -> None:
        link = process.name, name
        is_cut = {link, link[::-1]} & self.cut or link in self.blocked
        is_back = any(each.name == name for each in self._world.up)
        if not (is_cut or is_back):
            process.enter(process.port.report_exit, name)

    def request(self, call: Call) -> None:
        """Bring it to whoever has that name."""
        source = call.sender.name
        if call.sender.port.is_closing and call.sender.host.stalls is not None:
            return  # Without a hung disk, the process exits before its requests can matter.
        if (source, call.to) in self.blocked or (call.to in self.starved and call.is_bulk):
            return
        if b"sessions?" in call.request and not self._passes(call):
            return
        late = self._lateness(source, call.to, call.request)
        self._carry(source, call.to, self._arrive, call, late=late)
        if b"forward?" in call.request:
            self._look_at_commands(codec.decode(call.request).message)
        if (
            self.duplicate
            and self._random.random() < self.duplicate
            and isinstance(codec.decode(call.request).message, Request)
        ):
            self._world.count("duplicate")
            self._carry(source, call.to, self._arrive, call)

    def _passes(self, call: Call) -> bool:
        """Return whether a request about sessions arrives."""
        source = call.sender.name
        if call.sender.node.feature_level < features.RELEASE_0_4:
            text = f"{source} asks {call.to} about sessions before feature level 4"
            self._world.fail(Violation("nothing new before its level", text))
        if self.lets_through is None:
            return True
        return self.lets_through(source, call.to, codec.decode(call.request).message)

    def _look_at_commands(self, message: object) -> None:
        if isinstance(message, ForwardRequest):
            batch = message.run, message.number
            if batch in self._batches:
                self._world.count("batch forwarded again")
            self._batches.add(batch)
            if message.after:
                self._world.count("batches overlap")

    def _arrive(self, call: Call) -> None:
        host = self._world.nodes.get(call.to)
        process = host.process if host is not None else None
        if process is not None and process.port.handler is not None:
            process.enter(self._handle, process, process.port.handler, call)
        elif self._random.random() < REFUSED_QUICKLY:
            self._carry(
                call.to, call.sender.name, self._end, call, call.fail, f"{call.to} is down", False
            )

    def _handle(self, process: Process, handler: Handler, call: Call) -> None:
        port = call.sender.port
        if call.shown is not None:
            port.refusing.discard(process.name)
            if not port.trust.accepts(process.port.shown):
                return
            if not self._world.keys.accepts(process, call.shown):
                port.refusing.add(process.name)
                self._carry(call.to, call.sender.name, self._end, call, call.fail, "refused")
                return
        if not process.port.receivers:
            self._world.count("no free receiver")
            return
        process.port.receivers -= 1
        handler(call.request, call.shown).when_done(partial(self._answer, process, call))

    def _answer(self, process: Process, call: Call, answer: Future[bytes | None]) -> None:
        process.port.receivers += 1
        data = answer.result()
        if data is not None and not process.is_dead:
            late = self._lateness(process.name, call.sender.name, data)
            end = partial(self._take_answer, call, process.port.shown, data)
            if call.shown is not None and not process.port.trust.accepts(call.shown):
                end = partial(call.fail, "the connection was closed")
            self._carry(process.name, call.sender.name, self._end, call, end, late=late)

    def _take_answer(self, call: Call, shown: VerifiedPeer | None, data: bytes) -> None:
        if self._world.keys.accepts(call.sender, shown):
            call.sender.port.answering[call.to] = shown
            call.succeed(data)
        else:
            call.fail("the connection was closed")

    def _end(self, call: Call, how: Callable[..., None], *args: Any) -> None:
        """An answer has come."""
        call.sender.enter(call.sender.port.end, call, how, *args)

    def _lateness(self, source: str, target: str, data: bytes) -> float:
        """Return the seconds that this message takes longer because of its link or its content."""
        if (link := self.links.get((source, target))) is not None:
            return link(len(data))
        if self.detour is not None:
            return self.detour(codec.decode(data).message)
        if not self._is_late_vote(data):
            return 0.0
        self._world.count("late votes")
        return self._timeout * self._random.uniform(0.5, 1.0)

    def _is_late_vote(self, data: bytes) -> bool:
        """So late that another election may have begun, but not too late to arrive."""
        if not self.late_votes or self._random.random() >= self.late_votes:
            return False
        message = codec.decode(data).message
        return isinstance(message, Vote) and not message.pre_vote

    def _carry(
        self,
        source: str,
        target: str,
        action: Callable[..., object],
        *args: Any,
        late: float = 0.0,
    ) -> None:
        """Call `action` at the target's end, after a while, or never."""
        random = self._random.random
        self.messages += 1
        if (source, target) in self.cut or late == math.inf:
            return
        if self.drop and random() < self.drop:
            self._world.count("drop")
            return
        arrival = self._world.now + self._delay() + late
        if self._world.healed:
            arrival = max(arrival, self._arrivals.get((source, target), 0.0))
            self._arrivals[source, target] = arrival
        self._world.at(arrival, self._land, source, target, action, args)

    def _land(
        self, source: str, target: str, action: Callable[..., object], args: tuple[Any, ...]
    ) -> None:
        if (source, target) not in self.cut:
            action(*args)

    def _delay(self) -> float:
        random = self._random.random
        delay = self._latency * (1.0 + 2.0 * random())
        if self.delay and random() < self.delay:
            self._world.count("delay")
            delay += random() ** self._long_delays * 3 * self._timeout
        return delay
