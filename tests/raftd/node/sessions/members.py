"""`Members`: the real parts of raftd.node.sessions, on a fake log and a fake network.

There is no Raft algorithm and no disk, so a test decides what each member has applied.
"""

from types import SimpleNamespace

import trio
from msgspec.structs import replace
from trio.lowlevel import ParkingLot
from trio.testing import wait_all_tasks_blocked

from raftd.errors import EXPIRED, CallFailed, NoQuorum
from raftd.node.requests.peer_calls import failed
from raftd.node.sessions.expiry import Expiry
from raftd.node.sessions.renewals import Renewals
from raftd.raft.configuration import Configuration
from raftd.raft.state import Role
from raftd.scheduler.future import Future
from raftd.state_machine import features
from raftd.state_machine.kv import queries
from raftd.state_machine.kv.commands import LeaseExpire
from raftd.state_machine.kv.queries import Lease, LeasesFound
from raftd.state_machine.state_hash import Context
from raftd.transport.transport import Unreachable
from raftd.wire.client_messages import ReadIndexResponse, SessionsRequest

NAMES = ("n1", "n2", "n3")
TTL = 3.0
ROUND_TRIP = 0.002
SETTLE = 0.1
"""Seconds in which a voter's copy follows an applied entry."""


class Members:
    def __init__(self, scheduler):
        self.scheduler = scheduler
        self.states = [{}]
        """The leases after each committed entry."""
        self.configurations = [(0, Configuration(NAMES))]
        self.appended = []
        """The commands of the leaders, each with its time."""
        self.commit_s = 0.0
        """How long such a command takes."""
        self.requests = []
        self.cut = set()
        """(from, to) pairs whose requests and responses are lost."""
        self.by_name = {}

    def __iter__(self):
        return iter(self.by_name.values())

    @property
    def leases(self):
        return self.states[-1]

    def start(self, name, *, applied_index=None, can_read=True):
        """Start or restart a member. With `applied_index`, it stays at that entry."""
        earlier = self.by_name.get(name)
        member = self.by_name[name] = Member(self, name, earlier.incarnation + 1 if earlier else 1)
        if earlier:
            earlier.stop()
        member.can_read = can_read
        member.is_applying = applied_index is None
        member.applied_index = len(self.states) - 1 if applied_index is None else applied_index
        self.scheduler.in_task(member.run)
        return member

    def commit(self, leases):
        self.states.append(leases)
        for member in self:
            if member.is_applying:
                member.catch_up()

    async def grant(self, ttl=TTL, node="n2"):
        id_ = len(self.states)
        lease = Lease(id_, id_, int(ttl * 1000), 0, "", node, 0, direct=True)
        self.commit(self.leases | {id_: lease})
        await trio.sleep(SETTLE)
        return id_

    async def close(self, id_, reason):
        self.commit(self.leases | {id_: replace(self.leases[id_], closed=reason)})
        await trio.sleep(SETTLE)

    async def revoke(self, id_):
        self.commit({key: lease for key, lease in self.leases.items() if key != id_})
        await trio.sleep(SETTLE)

    async def configure(self, configuration):
        self.configurations.append((len(self.states), configuration))
        self.commit(self.leases)
        await trio.sleep(SETTLE)

    def append(self, command):
        self.appended.append((trio.current_time(), command))
        self.scheduler.in_task(self._commit_command, command)
        return len(self.states)

    async def _commit_command(self, command):
        await trio.sleep(self.commit_s)
        leases = dict(self.leases)
        if isinstance(command, LeaseExpire):
            for id_ in command.ids:
                leases[id_] = replace(leases[id_], closed=EXPIRED)
        else:
            for id_, _granted in command.leases:
                del leases[id_]
        self.commit(leases)

    def sent(self, action, sender):
        return [
            call for call in self.requests if (call.request.action, call.sender) == (action, sender)
        ]


class Member:
    """Stands for the core, the state, the applier, the reads, the peers and the lag of one node."""

    def __init__(self, members, name, incarnation):
        self._members = members
        self._scope = trio.CancelScope()
        self.name = name
        self.incarnation = incarnation
        self.is_up = True
        self.response_s = ROUND_TRIP

        self.state = self
        self.scheduler = members.scheduler
        self.raft = SimpleNamespace(snapshot_voters_since=0)
        self.disk = SimpleNamespace(identity=self)
        self.health = SimpleNamespace(wrong_state=None)
        self.machine = SimpleNamespace(context=queries.encode(Context(features.SUPPORTED)))
        self.progressed = ParkingLot()
        self.roles_changed = ParkingLot()

        self.role = Role.FOLLOWER
        self.current_term = 1
        self.configurations = members.configurations

        self.no_sessions_at = -1
        self.on_applied = []
        self.on_skipped = []
        self.others_applied = 0

        self.heard = {}
        self.spares = set()
        self.spare_attempts = []

        self.renewals = Renewals(self, self, self, self, self)
        self.voter = self.renewals.voter

    async def run(self):
        with self._scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self.voter.run)
                nursery.start_soon(self.renewals.run)
                nursery.start_soon(Expiry(self, self, self.renewals, self._members.append).run)

    def stop(self):
        self.is_up = False
        self._scope.cancel()

    async def become(self, role):
        self.role = role
        self.current_term += 1
        self.roles_changed.unpark_all()
        self.progressed.unpark_all()
        await wait_all_tasks_blocked()

    def respond(self, action, *ids, **options):
        """Return this member's response to a request. Raises NoQuorum."""
        return self.voter.handle(SessionsRequest(action, 0, ids, **options)).result()

    # ---- the state and the applier

    @property
    def configuration(self):
        return self.configurations[-1][1]

    @property
    def peers(self):
        return [name for name in self.configuration.members if name != self.name]

    @property
    def has_sessions(self):
        return self.no_sessions_at < 0 or bool(self._members.states[self.applied_index])

    def catch_up(self):
        self.is_applying = True
        self.applied_index = len(self._members.states) - 1
        self.progressed.unpark_all()
        for callback in self.on_applied:
            callback()

    async def when_applied(self, index):
        await trio.lowlevel.checkpoint()
        while self.applied_index < index:
            await self.progressed.park()

    # ---- the reads and the lag

    async def request_index(self):
        index = len(self._members.states) - 1
        await trio.sleep(ROUND_TRIP)
        if not self.can_read:
            raise NoQuorum("there is no leader")
        return ReadIndexResponse(index)

    async def read(self, _query, *, stale, timeout):
        if not stale:
            response = await self.request_index()
            await self.when_applied(response.index)
        leases = self._members.states[self.applied_index]
        return queries.encode(LeasesFound(tuple(leases.values()), self.applied_index))

    def saw_applied(self, index):
        self.others_applied = max(self.others_applied, index)

    async def until_behind(self):
        while self.is_applying:
            await self.progressed.park()
        await trio.sleep(0.5)

    # ---- the peers

    def has_spare(self, name):
        return name in self.spares

    async def open_spare(self, name, max_age):
        self.spare_attempts.append((name, max_age))
        await trio.sleep(ROUND_TRIP)
        return (name, self.name) not in self._members.cut

    def call(self, name, request, timeout, *, bulk, spare):
        call = SimpleNamespace(sender=self.name, recipient=name, request=request, spare=spare)
        self._members.requests.append(call)
        response = Future()
        self.scheduler.in_task(self._call, name, request, timeout, response)
        return response

    async def _call(self, name, request, timeout, response):
        recipient = self._members.by_name[name]
        if recipient.is_up and (self.name, name) not in self._members.cut:
            try:
                message = await recipient.renewals.handle(request)
            except CallFailed as error:
                message = failed(error)
            await trio.sleep(recipient.response_s)
            if (name, self.name) not in self._members.cut:
                self.heard[name] = trio.current_time()
                response.set(message)
                return
        await trio.sleep(timeout)
        response.fail(Unreachable(f"{name} does not respond"))
