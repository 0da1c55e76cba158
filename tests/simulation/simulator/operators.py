"""Administrators: each asks some node for something, and waits for the answer while other things
happen.

They are careful: nobody removes members until those that are left can never agree. A host for a new
member starts when the entry that admits it is committed. It has a name of its own (names that are
used again: tests/raftd/raft/simulation.py).
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING, Any

import msgspec

from raftd.errors import CallFailed
from raftd.node.node import Node
from raftd.raft.changes import (
    AddMember,
    ChangeRefused,
    DemoteMember,
    MembershipChange,
    PromoteMember,
    RemoveMember,
    ReplaceMember,
    SetAddress,
    target,
)
from raftd.raft.configuration import Configuration, Token
from raftd.raft.key_changes import RenewKeys
from raftd.scheduler.future import Future
from raftd.storage.disk import DirectoryDamaged, StorageFailed
from tests.simulation.checks.backups import back_up
from tests.simulation.simulator.host import Host
from tests.simulation.simulator.threads import Killed

if TYPE_CHECKING:
    from tests.simulation.simulator.process import Process
    from tests.simulation.simulator.world import World

EXPECTED_ERRORS = (CallFailed, Killed, StorageFailed, DirectoryDamaged)
"""What an administrator may be told. The last two end the node."""
MOST = 9
"""Nodes that a run has at most, with those that were removed."""
MOST_VOTERS = 5
POLL = 0.05


class Operators:
    """`kinds`: what they do, by the names in plan.py."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._random = world.random
        self._timeout = world.plan.settings.election_timeout[1]
        self._born = len(world.plan.names)
        self._addresses = 1
        self.kinds: dict[str, Callable[[], None]] = {
            "leadership transfer": self._transfer,
            "snapshot on request": self._take_snapshot,
            "reseeding": self._reseed,
            "draining": self._drain,
            "reconfiguration": self._move,
            "membership": self._change_members,
            "renewal": self._renew,
        }

    def _order(self, kind: str, host: Host, order: Callable[[Node], Awaitable[Any]]) -> None:
        process = host.process
        if process is not None:
            answer = process.order(order, process.node)
            answer.when_done(partial(self._answered, kind))

    def _answered(self, kind: str, answer: Future[Any]) -> None:
        """An administrator may be refused, but not by an accident."""
        if answer.error is None:
            self._world.count(kind)
        elif isinstance(answer.error, EXPECTED_ERRORS):
            self._world.say(f"{kind}: {answer.error}")
        else:
            self._world.fail(answer.error)

    # ---- one node

    def _transfer(self) -> None:
        to, timeout = self._random.choice((None, *self._world.nodes)), 2 * self._timeout
        host = self._world.nemesis.victim()
        self._order(
            "leadership transfer", host, lambda node: node.transfer_leadership(to, timeout=timeout)
        )

    def _take_snapshot(self) -> None:
        host = self._world.nemesis.victim()
        order = partial(back_up, self._world, timeout=self._timeout / 4)
        self._order("snapshot on request", host, order)

    def _reseed(self) -> None:
        self._order("reseeding", self._world.nemesis.victim(), lambda node: node.reseed())

    def _drain(self) -> None:
        """For a while."""
        host = self._world.nemesis.victim()
        self._set_drained(host, True)
        self._world.nemesis.later(lambda: self._set_drained(host, False))

    def _set_drained(self, host: Host, drained: bool) -> None:
        timeout = self._timeout
        self._order(
            "draining",
            host,
            lambda node: node.drain(None, drained=drained, force=False, timeout=timeout),
        )

    def undrain(self) -> None:
        """All that are still drained."""
        for host in self._world.nodes.values():
            if host.process is not None and host.process.disk.standing.drained:
                self._set_drained(host, False)

    # ---- the members

    def _change_members(self) -> None:
        """Some change that makes sense."""
        process = self._some_node()
        if process is not None and process.state.configuration.members:
            self._change("membership", process, self._choose(process.state.configuration))

    def _move(self) -> None:
        """One member at another address."""
        process = self._some_node()
        if process is not None and process.state.configuration.members:
            self._addresses += 1
            name = self._random.choice(process.state.configuration.members)
            change = SetAddress(name, self._world.plan.address(name, self._addresses))
            self._change("reconfiguration", process, change)

    def _renew(self) -> None:
        process = self._some_node()
        if process is not None:
            self._change("renewal", process, RenewKeys(first=not process.state.configuration.keys))

    def _some_node(self) -> Process | None:
        """Mostly one that takes itself for the leader."""
        up = [host.process for host in self._world.nodes.values() if host.process is not None]
        leaders = [process for process in up if process.leads]
        if leaders and self._random.random() < 0.8:
            return self._random.choice(leaders)
        return self._random.choice(up) if up else None

    def _choose(self, members: Configuration) -> MembershipChange:
        name = self._random.choice(members.members)
        newcomer = f"n{self._born + 1}"
        address = self._world.plan.address(newcomer)
        changes: list[MembershipChange] = [
            PromoteMember(name),
            DemoteMember(name),
            RemoveMember(name),
        ]
        if self._born < MOST:
            changes += [AddMember(newcomer, address)] * 2
            changes += [AddMember(newcomer, address, voter=False)]
            changes += [ReplaceMember(name, newcomer, address)] * 2
        return self._random.choice(changes)

    def _change(self, kind: str, process: Process, change: MembershipChange) -> None:
        state = process.state
        if state.configuration.is_joint:
            return
        invites = state.configuration.keys and isinstance(change, AddMember | ReplaceMember)
        if invites:
            change = msgspec.structs.replace(change, token=Token(b"", 0))
        try:
            new = target(state.configuration, change, state.log.last_index + 1)
        except ChangeRefused:
            return
        if not self._can_go_on(new):
            return
        if isinstance(change, AddMember | ReplaceMember):
            self._born += 1
        force, timeout = self._random.random() < 0.5, 2 * self._timeout
        make = self.invite if invites else Node.change_members
        self._order(
            kind,
            process.host,
            lambda node: make(node, change, dry_run=False, force=force, timeout=timeout),
        )

    async def invite(self, node: Node, change: AddMember | ReplaceMember, **options: Any) -> None:
        _, token = await node.keys.joining.invite(change, **options)
        if token is not None:
            self._world.keys.tokens[getattr(change, "by", change.name)] = token

    def _can_go_on(self, new: Configuration) -> bool:
        """A majority is left that is not lost for ever."""
        nodes = self._world.nodes
        lost = [name for name in new.voters if name in nodes and nodes[name].excluded]
        count = len(new.voters)
        return 2 * (count - len(lost)) > count and count <= MOST_VOTERS

    def look_for_members(self) -> None:
        """Start a host for each member that has none, once its admission is committed."""
        world = self._world
        for host in list(world.nodes.values()):
            if host.process is not None:
                members = host.process.state.committed_configuration
                for name in members.members:
                    if name in members.keys and members.keys[name].token:
                        world.keys.admit(name)
                    elif name not in world.nodes:
                        self.new_host(name, members.since[name])
        world.after(POLL, self.look_for_members)

    def new_host(self, name: str, index: int) -> Host:
        world = self._world
        host = Host(name, str(world.plan.seed), Configuration(()), world.plan.disk_latency)
        host.membership_index = index
        host.files.short = world.plan.short_operations
        world.nodes[name] = host
        world.checker.meets(host)
        world.say(f"{name} is a new host, admitted by entry {index}")
        delay = 0.0 if world.healed else self._random.expovariate(1.0)
        world.after(delay, world.hosts.start, host)
        return host
