"""Members with their own keys: what stands in for TLS and `raftd join`, and what must hold.

a majority elects       when the faults end, any running majority of the voters elects a leader
only admitted keys      no node accepts a host that had no valid token
removed is locked out   nor a member whose removal it has applied, once a leader has handed over
"""

from __future__ import annotations

from contextlib import closing, suppress
from functools import partial
from random import Random
from typing import TYPE_CHECKING

import msgspec
import trio

from raftd.node.keys import tokens
from raftd.node.keys.keyring import Keyring, KeyStore
from raftd.raft import quorum
from raftd.raft.configuration import Configuration, MemberKeys, Roster
from raftd.state_machine import features
from raftd.storage.directory import Directory
from raftd.transport.trust import OwnKey, fingerprint
from raftd.wire import address, joining
from raftd.wire.joining import JoinRefused, JoinRequest, JoinResponse
from tests.raftd.storage.simulation import DATA
from tests.simulation.simulator.host import NOON
from tests.simulation.simulator.operators import EXPECTED_ERRORS
from tests.simulation.simulator.violation import Violation

if TYPE_CHECKING:
    from tests.simulation.simulator.world import World

NOON_MS = int(NOON * 1000)
STRANGER = b"certificate of a stranger"
ELECTS = "a majority elects"
LOCKED_OUT = "removed is locked out"


def first_key(name):
    return OwnKey(f"first certificate of {name}".encode(), "")


class SimulatedKeyStore(KeyStore):
    """The real file, without openssl."""

    def __init__(self, host):
        super().__init__(DATA, host.files)
        self._random = host.random

    def new_key(self, name):
        return OwnKey(f"certificate {self._random.getrandbits(64):016x} of {name}".encode(), "")

    def check(self, certificate):
        """Any bytes will do."""


class Keys:
    """`initial`: the first members. `tokens`: the last that an administrator got for each name."""

    def __init__(self, world: World):
        self._world = world
        self._random = Random(f"keys {world.plan.seed}")
        self._timeout = world.plan.settings.election_timeout[1]
        self._removed_since = {}
        self.joining = set()
        """Members whose hosts somebody looks after."""
        self.tokens = {}
        names = world.plan.names
        addresses = {name: world.plan.address(name) for name in names}
        self.initial = Configuration(names, addresses=addresses)
        if world.plan.tls == "own":
            own = {name: MemberKeys((first_key(name).certificate,)) for name in names}
            self.initial = msgspec.structs.replace(self.initial, own_keys=own)
        elif world.plan.tls == "tokens":
            self.initial, _, self.tokens = tokens.found("n1", first_key("n1"), addresses, NOON_MS)

    def start(self):
        if self.initial.keys:
            for host in self._world.nodes.values():
                _install(host, Roster(0, self.initial))

    # ---- TLS

    def accepts(self, process, certified):
        """Whether `process` takes a message from this certificate. Call it in that process."""
        if certified is None:
            return True
        if STRANGER in process.port.trust.listed:
            self._world.fail(Violation("only admitted keys", f"{process.name} trusts a stranger"))
        if not process.port.trust.accepts(certified):
            self._world.count("certificate refused")
            return False
        with self._world.judging:
            self._check_removed(process, certified.name)
        return True

    def _check_removed(self, process, name):
        applied = [
            each for each in process.state.configurations if each[0] <= process.applied_index
        ]
        if not applied or not applied[-1][1].keys:
            return
        if not Roster(*applied[-1]).has_removed(name, self._world.nodes[name].membership_index):
            return
        since = self._removed_since.setdefault((process, name), trio.current_time())
        has_led = any(each.name == name for each in self._world.checker.leaders.values())
        is_late = trio.current_time() - since > self._timeout and not process.was_stopped
        if is_late or not has_led:
            raise Violation(LOCKED_OUT, f"{process.name} accepts {name}")

    # ---- `raftd join`

    def admit(self, name):
        if name not in self.joining:
            self.joining.add(name)
            self._world.nursery.start_soon(self.join, name)

    async def join(self, name):
        """Try until it works. Some attempts are interrupted, and strangers try, too."""
        world, own = self._world, first_key(name).certificate
        while True:
            await trio.sleep(self._random.uniform(0.05, 0.3))
            token = self.tokens.get(name) or await self.new_token(name)
            if token is None:
                continue
            await self.ask(token, STRANGER, secret=bytes(16))
            answer = await self.ask(token, own)
            if isinstance(answer, JoinResponse) and (world.healed or self._random.random() < 0.8):
                break
            if answer is None or (isinstance(answer, JoinRefused) and answer.kind != "later"):
                del self.tokens[name]
        host = world.operators.new_host(name, answer.roster.members.since[name])
        _install(host, answer.roster)
        world.count("joined with a token")
        await self.ask(token, STRANGER)

    async def new_token(self, name):
        leader = self._world.leader()
        if leader is not None:
            with suppress(*EXPECTED_ERRORS):
                make = partial(leader.node.keys.joining.token, timeout=self._timeout)
                self.tokens[name], _ = await leader.order(make, name)
        return self.tokens.get(name)

    async def ask(self, token, certificate, *, secret=None, has_data=False):
        """The answer of one of the members in the token, or None."""
        invitation = joining.read_token(token)
        contact = self._random.choice(invitation.contacts)
        host = self._world.nodes.get(address.parse(contact.address).host)
        process = host and host.process
        if not process or process.port.anonymous is None:
            return None
        if not fingerprint(process.port.shown.certificate).startswith(contact.fingerprints):
            return None
        secret = secret or invitation.secret
        request = JoinRequest(invitation.name, secret, certificate, features.SUPPORTED, has_data)
        with suppress(*EXPECTED_ERRORS):
            answer = await process.order(
                process.port.anonymous, joining.encode(request), "192.0.2.9"
            )
            return joining.decode(answer)
        return None

    async def refresh(self):
        """`members token` and `join`, for each member that knows none of the others any more."""
        world = self._world
        processes = [host.process for host in world.insiders() if host.process]
        leader = world.leader()
        if leader is None or not leader.state.configuration.keys:
            return
        informed = [each for each in processes if each.port.trust.accepts(leader.port.shown)]
        for process in processes:
            if any(process.port.trust.accepts(each.port.shown) for each in informed):
                continue
            if process.name in leader.state.configuration.voters:
                raise Violation(ELECTS, f"the voter {process.name} needs an administrator")
            token = await self.new_token(process.name)
            answer = token and await self.ask(token, process.port.shown.certificate, has_data=True)
            if isinstance(answer, JoinResponse):
                process.enter(process.node.peers.trusted.adopt, answer.roster)
                world.count("roster refreshed")

    # ---- the end

    def unsettled(self, members):
        return [
            name
            for name, each in members.keys.items()
            if each.is_renewing or name not in self._world.nodes
        ]

    async def demand_election(self, names=None):
        """Restart all nodes, and keep only `names`, by default some smallest majority. They must
        elect a leader. Then the others may start again."""
        world = self._world
        hosts = list(world.nodes.values())
        await trio.sleep(0.05)
        for host in hosts:
            host.is_left_out = False
            world.hosts.kill(host, power=False, what="is killed")
            world.hosts.start(host)
        elections = world.checker.elections
        await trio.sleep(0.05)
        names = names or self._some_majority()
        world.say(f"---- only {', '.join(names)} run")
        for host in hosts:
            if host.name not in names:
                host.is_left_out = True
                world.hosts.kill(host, power=False, what="is switched off")
        end = world.now + 15 * self._timeout
        while world.checker.elections == elections:
            if world.now > end:
                raise Violation(ELECTS, f"{', '.join(names)} have no leader")
            await trio.sleep(0.1)
        for host in hosts:
            host.is_left_out = False

    def _some_majority(self):
        """Of the committed configuration, and of each later one that the chosen nodes have. It
        leaves out the longest logs first, or any."""
        committed = self._world.checker.committed
        states = [each.state for each in self._world.up]
        in_force = max(
            (
                (index, members)
                for state in states
                for index, members in state.configurations
                if members.voters
                and (index == 0 or committed[index - 1 : index] == [state.log.term(index)])
            ),
            key=lambda pair: pair[0],
        )
        self._random.shuffle(states)
        if self._random.random() < 0.7:
            states.sort(key=lambda state: -state.configurations[-1][0])
        for state in list(states):
            rest = [each for each in states if each is not state]
            later = [pair for each in rest for pair in each.configurations if pair[0] > in_force[0]]
            runs = {each.name for each in rest}.__contains__
            if all(quorum.has_majority(members, runs) for _, members in [in_force, *later]):
                states = rest
        return sorted(state.name for state in states)


def _install(host, roster):
    with closing(Directory(host.files, DATA)):
        SimulatedKeyStore(host).save(Keyring(first_key(host.name), NOON_MS, roster=roster))
