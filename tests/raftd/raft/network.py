"""`Network`: several `Raft`s in memory, where nothing happens unless a test says so.

Messages stay on `wire` until they are delivered, lost or duplicated. A node's saves can be held
back (`Node.held`), and a crash loses them. After every step, the properties of the paper's Figure 3
are checked (`Invariants`), and each message that leaves is compared with its sender's disk.

A request gets at most one response. Its sender learns how it ended: from the response, or from
`Raft.unanswered` when the last copy of the request or the response is lost.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from random import Random
from typing import TypeVar

import msgspec

from raftd.raft.changes import MembershipChange
from raftd.raft.configuration import Configuration
from raftd.raft.log import Entry
from raftd.raft.messages import AppendEntriesRequest, InstallSnapshotRequest, Message
from raftd.raft.persistent import HardState
from raftd.raft.state import Role, Settings
from raftd.raft.update import Note, Outgoing
from tests.raftd.raft.durability_law import is_request
from tests.raftd.raft.durable import Durable
from tests.raftd.raft.invariants import Invariants
from tests.raftd.raft.node import Node
from tests.raftd.raft.packet import Call, Packet

M = TypeVar("M", bound=Message)

LIFE = 10**9
"""The distance between the request ids of a node before and after a restart, as its peers see them.
"""


class Network:
    """`members` are the names of the voters, or a whole configuration.

    `logs` are what the nodes find on their disks when they first start: entries, or the terms of
    commands. Their current term is that of the last entry, or the one in `terms`.
    """

    def __init__(
        self,
        members: Iterable[str] | Configuration,
        *,
        settings: Settings | None = None,
        seed: int = 0,
        logs: Mapping[str, Sequence[int | Entry]] | None = None,
        terms: Mapping[str, int] | None = None,
    ) -> None:
        configuration = (
            members if isinstance(members, Configuration) else Configuration(tuple(members))
        )
        self.settings = settings or Settings(snapshot_chunk_bytes=100, batch_pause=None)
        self.seed = seed
        self.now = 0.0
        self.wire: list[Packet] = []
        self.blocked: set[tuple[str, str]] = set()
        self.copies: dict[Call, int] = {}
        """for each request that has not ended: how many copies of it or its response are left"""
        self.leading: dict[int, str] = {}
        """term -> the only server that may send entries and snapshots in it"""
        self.invariants = Invariants()
        self.checking = True
        """False if a test breaks something that must never break, for example a disk."""
        self.on_note: Callable[[Note], None] = lambda note: None
        self.nodes = {
            name: Node(name, Durable(configuration), self._post, self._hear)
            for name in configuration.members
        }
        for name, log in (logs or {}).items():
            self[name].durable.fill(log)
        for name, term in (terms or {}).items():
            self[name].durable.hard_state = HardState(term)
        for name in self.nodes:
            self.start(name)

    def __getitem__(self, name: str) -> Node:
        return self.nodes[name]

    @property
    def up(self) -> list[Node]:
        return [node for node in self.nodes.values() if node.raft is not None]

    @property
    def leaders(self) -> list[str]:
        return [node.name for node in self.up if node.state.role is Role.LEADER]

    # ---- starts and crashes

    def start(self, name: str, *, keep_state: bool = True, tail_bytes: int = 1 << 30) -> None:
        """Start a node again; see Node.start. `tail_bytes` limits the part of the log in memory."""
        node = self[name]
        random = Random(f"{self.seed} {name} {node.life}")
        node.start(self.now, self.settings, random, keep_state=keep_state, tail_bytes=tail_bytes)
        self.settle(node.name)

    def crash(self, name: str) -> None:
        """The node loses what it has not saved, and the responses that wait for that."""
        node = self[name]
        lost = [Call(sender, name, number) for sender, number in node.owed.elements()]
        node.crash()
        for call in [call for call in self.copies if call.sender == name]:
            del self.copies[call]
        for call in lost:
            self._gone(call)

    def join(self, name: str, membership_index: int) -> None:
        """Start a new node, which knows only its name and the entry that admitted it. If the name
        was used before, the previous member is gone forever."""
        old = self.nodes.get(name)
        if old is not None:
            self.crash(name)
            self.lose_all(only=lambda packet: name in {packet.sender, packet.to})
        node = Node(name, Durable(Configuration(())), self._post, self._hear)
        node.membership_index = membership_index
        node.life = old.life if old is not None else 0
        self.nodes[name] = node
        self.start(name)

    def restart(self, name: str, *, keep_state: bool = True) -> None:
        self.crash(name)
        self.start(name, keep_state=keep_state)

    # ---- calls on one node

    def tick(self, name: str) -> None:
        """Let the node's deadline pass."""
        node = self[name]
        self.now = max(self.now, node.deadline)
        node.running.timed_out(self.now)
        self.settle(node.name)
        late = "update" in node.held
        assert late or node.deadline > self.now, f"{name} would be called for ever"

    def report_exit(self, name: str, peer: str) -> None:
        """Tell `name` that the process of `peer` has exited, whether or not that is true."""
        self[name].running.peer_exited(self.now, peer)
        self.settle(name)

    def propose(self, name: str, *payloads: bytes) -> tuple[int, int]:
        where = self[name].running.propose(self.now, payloads)
        self.settle(name)
        return where

    def read(self, name: str) -> int:
        ticket = self[name].running.read_index(self.now)
        self.settle(name)
        return ticket

    def transfer(self, name: str, target: str | None = None, *, resign: bool = False) -> str:
        chosen = self[name].running.transfer_leadership(self.now, target, resign=resign)
        self.settle(name)
        return chosen

    def change(self, name: str, change: MembershipChange) -> tuple[int, int]:
        where = self[name].running.change_membership(self.now, change)
        self.settle(name)
        return where

    def take_snapshot(self, name: str, *, trailing: int = 0) -> None:
        self[name].take_snapshot(self.now, trailing)
        self._checked()

    def save(self, name: str) -> None:
        """Finish one save that is held."""
        self[name].save(self.now)
        self._checked()

    def release(self, name: str) -> None:
        """Stop holding things back."""
        self[name].held.clear()
        self.settle(name)

    def settle(self, name: str) -> None:
        """Do what the node's updates contain, except what is held."""
        self[name].settle(self.now)
        self._checked()

    # ---- the wire

    def deliver(self, packet: Packet) -> None:
        """Deliver a message. It is lost if the connection is cut or the recipient is down."""
        self.wire.remove(packet)
        node, call = self.nodes.get(packet.to), packet.call
        if (
            node is None
            or node.raft is None
            or (packet.sender, packet.to) in self.blocked
            or not self._admits(node, packet)
        ):
            self._gone(call)
        elif is_request(packet.message):
            node.owed[call.sender, call.id] += 1
            self._receive(packet, call.id)
        elif call.id // LIFE == node.life - 1:
            self.copies.pop(call, None)
            self._receive(packet, call.id % LIFE)

    def lose(self, packet: Packet) -> None:
        self.wire.remove(packet)
        self._gone(packet.call)

    def give_up(self, packet: Packet) -> None:
        """The sender stops waiting. The message may still arrive, late."""
        if self.copies.pop(packet.call, None) is not None:
            self[packet.call.sender].running.unanswered(
                self.now, packet.call.to, packet.call.id % LIFE
            )
            self.settle(packet.call.sender)

    def double(self, packet: Packet) -> None:
        """Add a copy of the message, which arrives later."""
        if packet.call in self.copies:
            self.copies[packet.call] += 1
        self.wire.append(Packet(packet.sender, packet.to, packet.message, packet.call))

    def inject(self, sender: str, to: str, message: Message) -> None:
        """Deliver a message that no node of this network has sent. Its response is ignored."""
        self.invariants.checks_changes = False
        if is_request(message):
            self[to].owed[sender, message.request_id] += 1
        self[to].running.receive(self.now, sender, message)
        self.settle(to)

    def deliver_all(self, only: Callable[[Packet], bool] = lambda packet: True) -> None:
        """Deliver all messages that `only` accepts, until there are no more."""
        for packet in self.packets(only):
            self.deliver(packet)

    def deliver_until(self, condition: Callable[[], bool]) -> None:
        """Deliver one message after another until the condition is true. It must become true."""
        for packet in self.packets():
            if condition():
                return
            self.deliver(packet)
        assert condition(), "nothing is under way any more, and it has not come true"

    def packets(self, only: Callable[[Packet], bool] = lambda packet: True) -> Iterator[Packet]:
        """Yield the oldest message that `only` accepts, again and again, until there is none."""
        for _ in range(5_000):
            packet = next(filter(only, self.wire), None)
            if packet is None:
                return
            yield packet
        raise AssertionError(f"the nodes do not stop talking: {self.wire[:4]}")

    def lose_all(self, only: Callable[[Packet], bool] = lambda packet: True) -> None:
        for packet in [packet for packet in self.wire if only(packet)]:
            self.lose(packet)

    def sent(self, kind: type[M], *, by: str | None = None, to: str | None = None) -> list[M]:
        """The messages of this kind that are on their way."""
        return [
            packet.message
            for packet in self.wire
            if isinstance(packet.message, kind)
            and by in {None, packet.sender}
            and to in {None, packet.to}
        ]

    def partition(self, *groups: Iterable[str]) -> None:
        """From now on, messages arrive only within a group."""
        sides = {name: str(number) for number, group in enumerate(groups) for name in group}
        self.blocked = {
            (one, other)
            for one in self.nodes
            for other in self.nodes
            if one != other and sides.get(one, one) != sides.get(other, other)
        }

    def heal(self) -> None:
        self.blocked = set()

    def isolate(self, name: str) -> None:
        self.partition([name], [other for other in self.nodes if other != name])

    # ---- more than one step

    def sleep(self, seconds: float) -> None:
        """Let time pass without telling the nodes."""
        self.now += seconds

    def elect(self, name: str) -> None:
        """`name` starts an election after a silence, and everything that follows is delivered."""
        self.sleep(self.settings.election_timeout[1])
        self.tick(name)
        self.deliver_all()
        assert name in self.leaders, f"{name} did not win"

    def heartbeat(self, name: str) -> None:
        """The leader sends its next heartbeat, and everything that follows is delivered."""
        self.sleep(self.settings.heartbeat_interval)
        self[name].running.timed_out(self.now)
        self.settle(name)
        self.deliver_all()

    def run(self, seconds: float, latency: float = 0.001) -> None:
        """Let everything happen when it is due. A message takes `latency` seconds."""
        end = self.now + seconds
        while self.now < end:
            due = min((node.deadline for node in self.up), default=end)
            if self.wire and self.now + latency <= max(due, self.now):
                self.now += latency
                for packet in list(self.wire):
                    self.deliver(packet)
                continue
            self.now = max(self.now, min(due, end))
            for node in self.up:
                if node.deadline <= self.now:
                    self.tick(node.name)

    # ---- private

    def _hear(self, note: Note) -> None:
        self.on_note(note)

    def _post(self, node: Node, out: Outgoing) -> None:
        """Put a node's message on the wire."""
        message = out.message
        if isinstance(message, AppendEntriesRequest | InstallSnapshotRequest):
            leader = self.leading.setdefault(message.term, node.name)
            assert leader == node.name, f"{node.name} leads term {message.term} of {leader}"
        if is_request(message):
            call = Call(node.name, out.to, message.request_id + (node.life - 1) * LIFE)
            assert call not in self.copies, f"{node.name} uses request id {call.id} twice"
            self.copies[call] = 1
        else:
            key = (out.to, message.request_id)
            assert node.owed[key], f"{node.name} answers what nobody asked: {out}"
            node.owed.subtract([key])
            call = Call(out.to, node.name, message.request_id)
        self.wire.append(Packet(node.name, out.to, message, call))

    def _admits(self, node: Node, packet: Packet) -> bool:
        """Like raftd.node.peers: a removed member is told so, and a response counts only if it is
        from exactly the member that was asked."""
        sender = self.nodes.get(packet.sender)
        if sender is None:
            return True
        since, state = sender.membership_index, node.state
        if not is_request(packet.message):
            return state.counts(sender.name, since)
        if not state.has_removed(sender.name, since) or state.leader == sender.name:
            return True
        sender.told_removed = True
        if sender.raft is not None:
            sender.raft.removed(self.now)
            self.settle(sender.name)
        return False

    def _receive(self, packet: Packet, request_id: int) -> None:
        message = packet.message
        if message.request_id != request_id:
            message = msgspec.structs.replace(message, request_id=request_id)
        self[packet.to].running.receive(self.now, packet.sender, message)
        self.settle(packet.to)

    def _checked(self) -> None:
        if self.checking:
            self.invariants.after_step([node.state for node in self.up])

    def _gone(self, call: Call) -> None:
        """Record that one copy is lost. After the last one, the request ends without a response."""
        if call not in self.copies:
            return
        self.copies[call] -= 1
        if not self.copies[call]:
            del self.copies[call]
            self[call.sender].running.unanswered(self.now, call.to, call.id % LIFE)
            self.settle(call.sender)
