"""Stories about the safety of direct leases (raftd.node.sessions).

Most of them lead to the same situation: a majority renews a lease, and the leader hears nothing of
it. locks.py then checks that the lease does not end before the time that its holder was told.
"""

from contextlib import asynccontextmanager

import msgspec
import trio

from raftd.api.base.access import Caller
from raftd.errors import LeaseLost, NoQuorum
from raftd.node.requests.lease_times import GRACE, LONG_TTL_MS
from raftd.raft.changes import DemoteMember, PromoteMember
from raftd.state_machine.kv.leases import FOUNDING
from raftd.wire.client_messages import CloneRequest, RelayedRead, SessionsRequest
from tests.simulation.scenarios.clones import boot_clone
from tests.simulation.scenarios.holders import holding, voters_ready
from tests.simulation.scenarios.majority import Majority
from tests.simulation.simulator.stage import FAST, PLANS, TIMEOUT
from tests.simulation.simulator.violation import Violation

ALL = {}
TTL = 1.0
PLAN = msgspec.structs.replace(FAST, grace=4.0, duration=100.0)
"""A shorter grace period makes the stories cheaper."""


def story(function=None, *, into=ALL, **changes):
    """Register a story. `changes` are its differences from PLAN."""

    def register(function):
        into[function.__name__.replace("_", "-")] = function
        PLANS[function] = msgspec.structs.replace(PLAN, **changes)
        return function

    return register(function) if function else register


async def nodes(stage):
    """Return the nodes when they can renew direct leases, the leader first."""
    await voters_ready(stage)
    return await stage.nodes()


async def change(leader, step):
    await leader.order(leader.node.change_members, step, dry_run=False, force=True, timeout=TIMEOUT)


def strike(stage, fault, *processes):
    """Returns the function that repairs them."""
    majority = Majority(stage.world)
    for process in processes:
        majority.strike(process.host, fault)
    return majority.repair


def only_renewals(stage, holder, voter):
    """The holder's node can renew through this voter, and learns nothing from the others."""
    stage.world.network.lets_through = lambda source, target, request: (
        (source, target, request.action) == (holder.name, voter.name, "renew")
        or holder.name not in {source, target}
    )


async def open_lease(stage, process, ttl=TTL, resume=None):
    """Open a session, and leave it without revoking its lease, which nobody renews afterwards."""
    locks = stage.world.locks

    async def connect():
        options = {"caller": Caller(1), "ttl_ms": int(ttl * 1000), "timeout": 2.0}
        async with locks.leases(process).session(resume=resume, keep=True, **options) as session:
            locks.promise(process, session.held)
            return session.id

    return await process.order(connect)


async def renew(stage, process, lease):
    """Renew the lease once. The holder relies on the result if there is one."""
    try:
        await open_lease(stage, process, resume=lease)
    except LeaseLost as error:
        stage.world.locks.lost(error)
    except NoQuorum:
        pass


async def extend(stage, process, lease):
    """Renew the lease once, with the grace period."""
    locks = stage.world.locks
    call = locks.leases(process).extend
    locks.promise(process, await process.order(call, lease, caller=Caller(1), timeout=TIMEOUT))


async def unknown_to_the_leader(stage, ttl=TTL):
    """Return the nodes and a lease whose renewals reach only the second node."""
    leader, voter, holder = await nodes(stage)
    lease = await open_lease(stage, holder, ttl)
    only_renewals(stage, holder, voter)
    await trio.sleep(0.1)
    return leader, voter, holder, lease


def _is_uncommitted(leader):
    return leader.state.log.last_index > leader.state.commit_index


# ---- counting time


@story
async def direct_lease_never_renewed(stage):
    _, _, holder = await nodes(stage)
    await stage.ended(await open_lease(stage, holder))


@story
async def renewal_after_the_grace(stage):
    """An ordinary renewal follows one with the grace period. The leader sees neither."""
    _, _, holder, lease = await unknown_to_the_leader(stage)
    await extend(stage, holder, lease)
    await renew(stage, holder, lease)
    await stage.ended(lease)


@story
async def slow_voters(stage):
    """The responses to the last renewals take much longer than the voters' margin."""
    _, _, holder = await nodes(stage)
    lease = await open_lease(stage, holder, 2.0)
    session = await stage.session(holder, ttl=2.0)
    stage.world.network.links = {(name, holder.name): lambda _: 0.4 for name in stage.world.nodes}
    await renew(stage, holder, lease)
    await trio.sleep(0.5)
    stage.world.network.cut |= {(holder.name, other) for other in stage.world.nodes}
    await stage.ended(lease, session.id)


@story(nodes=5)
async def minority_responds_twice(stage):
    """The holder reaches only one of four other voters, but over two connections."""
    *majority, voter, holder = await nodes(stage)
    session = await stage.session(holder, ttl=2.0)
    for other in majority:
        stage.cut_link(holder, other)
    await stage.ended(session.id)
    assert holder.port.has_spare(voter.name)


@story(grace=GRACE)
async def fast_voters(stage):
    """Their clocks are 1 % fast. That is more than their fixed margin with the longest TTL, and
    with the shortest TTL plus the grace period."""
    leader, voter, holder = await nodes(stage)
    for process in (leader, voter):
        stage.world.nemesis.run_clock(process.host, 1.01)
    leases = [await open_lease(stage, holder, ttl) for ttl in (LONG_TTL_MS / 1000, TTL)]
    await extend(stage, holder, leases[1])
    await trio.sleep(0.5)
    await renew(stage, holder, leases[0])
    await stage.ended(*leases)


@story(grace=GRACE)
async def slewed_holder(stage):
    """Its clock is slewed by -10 %, and the other hosts' oscillators are 0.5 % fast. It relies on
    each kind of promise: a grant, a keep-alive, a resumption and the grace period."""
    *others, holder = await nodes(stage)
    holder.host.slew(stage.world.now, 0.9)
    for process in others:
        stage.world.nemesis.run_clock(process.host, 1.005)
    leases = []
    for ttl in (2.4, 15, 60):
        direct = [await open_lease(stage, holder, ttl) for _ in range(4)]
        granted = [await stage.grant(holder, int(ttl) + 1) for _ in range(2)]
        await trio.sleep(1)
        await renew(stage, holder, direct[0])
        await extend(stage, holder, direct[1])
        for lease in (direct[2], granted[0]):
            await stage.keep_alive(holder, lease)
        leases += direct + granted
    await stage.ended(*leases)


@story
async def explicit_keep_alive_of_a_session(stage):
    """It goes to the leader, which then transfers leadership and cannot be asked any more."""
    leader, voter, holder = await nodes(stage)
    lease = await open_lease(stage, holder, 3.0)
    await trio.sleep(2.5)
    await stage.keep_alive(holder, lease)
    await stage.transfer_leadership(voter)
    stage.cut_off(leader)
    await stage.ended(lease)


# ---- closing and ending


@story
async def renewal_before_the_close(stage):
    """The close is not committed yet. A voter restarts, and then accepts a renewal."""
    leader, voter, holder, lease = await unknown_to_the_leader(stage, 2.0)
    stage.lose_entries()
    await stage.until(lambda: _is_uncommitted(leader))
    await trio.sleep(0.1)
    await stage.restart(voter)
    await voters_ready(stage)
    await renew(stage, holder, lease)
    stage.heal()
    await stage.ended(lease)


@story
async def majority_lacks_the_close(stage):
    """Only the leader applies the close and the end. The voter that it has asked gets a renewal,
    restarts without a connection to the leader, and gets another one."""
    leader, voter, holder, lease = await unknown_to_the_leader(stage)
    repair = strike(stage, "stalled state", holder)
    stage.world.network.starved.add(voter.name)
    await stage.ended(lease)
    await renew(stage, holder, lease)
    stage.cut_link(leader, voter)
    await stage.restart(voter)
    await trio.sleep(0.3)
    await renew(stage, holder, lease)
    repair()


@asynccontextmanager
async def _restart_without_the_end(stage, voter, holder, lease):
    """End the lease while only the leader applies entries. Then restart the voter, which can make
    no calls. Yield the voter's new process."""
    repair = strike(stage, "stalled state", holder)
    stage.world.network.starved.add(voter.name)
    await stage.ended(lease)
    strike(stage, "makes no calls", voter)
    restarted = await stage.restart(voter)
    await trio.sleep(0.3)
    yield restarted
    repair()


@story
async def relayed_read_is_ahead(stage):
    """The holder's node relays a read index to a voter that cannot apply the end of the lease."""
    leader, voter, holder, lease = await unknown_to_the_leader(stage)
    network = stage.world.network
    async with _restart_without_the_end(stage, voter, holder, lease):
        network.lets_through = lambda source, target, _: leader.name not in {source, target}
        for _ in range(3):
            await renew(stage, holder, lease)
            await trio.sleep(0.3)


@story
async def relayed_read_arrives_late(stage):
    """A read index from before the end of the lease reaches the voter after its next start."""
    leader, voter, holder, lease = await unknown_to_the_leader(stage)
    read = RelayedRead(voter.node.core.disk.identity.incarnation, leader.state.commit_index)
    request = SessionsRequest("list", 0, relayed_read=read)
    async with _restart_without_the_end(stage, voter, holder, lease) as restarted:
        await restarted.ask(lambda: restarted.node.renewals.handle(request))
        await renew(stage, holder, lease)


@story
async def restart_between_close_and_end(stage):
    """A voter that has reported the closed lease as overdue restarts, and gets a renewal."""
    leader, voter, holder, lease = await unknown_to_the_leader(stage, 2.0)
    network = stage.world.network
    network.starved.add(holder.name)
    passes = network.lets_through

    def lose_the_end(source, target, request):
        if request.action == "refuse":
            stage.lose_entries()
        return passes(source, target, request)

    network.lets_through = lose_the_end
    await stage.until(lambda: lease in stage.world.locks.closed and _is_uncommitted(leader))
    await stage.restart(voter)
    await voters_ready(stage)
    await renew(stage, holder, lease)
    stage.heal()
    await stage.ended(lease)


@story
async def voter_forgets_the_grace(stage):
    """The only reachable voter that knows of a renewal with the grace period restarts."""
    _, voter, holder, lease = await unknown_to_the_leader(stage)
    await extend(stage, holder, lease)
    await stage.restart(voter)
    await stage.ended(lease)


# ---- changes of voters


def delay_copy(process):
    """Keep the node from updating its copy of the leases until the returned event is set."""
    voter, may_read = process.node.renewals.voter, trio.Event()
    original = voter.refresh

    async def refresh(**options):
        await may_read.wait()
        return await original(**options)

    voter.refresh = refresh
    return may_read


@story
async def new_voters_miss_the_grace(stage):
    """Two voters renew a lease with the grace period. Then the third becomes the only voter."""
    leader, voter, holder, lease = await unknown_to_the_leader(stage)
    await extend(stage, holder, lease)
    for process in (holder, voter):
        await change(leader, DemoteMember(process.name))
    await stage.ended(lease)


@story
async def grant_and_change_in_one_read(stage):
    """The same, but the remaining voter learns of the lease and of the changes together."""
    may_read = delay_copy((await nodes(stage))[0])
    stage.world.after(0.6, may_read.set)
    await new_voters_miss_the_grace(stage)


async def _former_voters_go_on(stage, *, can_apply):
    """The leader becomes the only voter. A session's node hears nothing of that, and still reaches
    the third node."""
    leader, voter, holder = await nodes(stage)
    session = await stage.session(holder, ttl=TTL)
    await trio.sleep(0.1)
    stage.cut_link(leader, holder)
    stage.world.network.lets_through = lambda source, target, request: request.action == "renew"
    repair = stage.heal if can_apply else strike(stage, "stalled state", voter)
    for process in (holder, voter):
        await change(leader, DemoteMember(process.name))
    if can_apply:
        await trio.sleep(0.1)
        stage.cut_link(leader, voter)
    await stage.ended(session.id)
    repair()


@story
async def former_voter_cannot_apply(stage):
    await _former_voters_go_on(stage, can_apply=False)


@story
async def former_voter_knows_the_change(stage):
    await _former_voters_go_on(stage, can_apply=True)


@story
async def snapshots_hide_a_change(stage):
    """One voter remains, renews its own lease with the grace period, and the others return. Their
    snapshots replace all of these entries before they next read the leases."""
    holder, *others = await nodes(stage)
    lease = await open_lease(stage, holder, 3.0)
    await trio.sleep(0.1)
    reads = [delay_copy(process) for process in others]
    for process in others:
        await change(holder, DemoteMember(process.name))
    await trio.sleep(0.1)
    await extend(stage, holder, lease)
    for process in others:
        await change(holder, PromoteMember(process.name))
    await stage.until(lambda: len(holder.state.committed_configuration.voters) == 3)
    await trio.sleep(0.2)
    for process, may_read in zip(others, reads, strict=True):
        await process.order(process.node.take_snapshot)
        may_read.set()
    await stage.transfer_leadership(others[0])
    stage.cut_off(holder)
    await stage.ended(lease)


# ---- ordinary leases, restores and clones


@story(direct_from=6.0)
async def ordinary_session_beside_a_direct_one(stage):
    """A session with an ordinary lease stays with the leader."""
    world = stage.world
    host = (await stage.nodes())[1].host
    async with holding(stage, [host], ttl=7.0):
        await stage.until(lambda: world.now > world.plan.direct_from)
        other = next(each for each in await nodes(stage) if each.host is not host)
        async with holding(stage, [other.host], TTL):
            await trio.sleep(8)


@story(grace=GRACE)
async def restore_after_the_longest_promise(stage):
    """The cluster stops and is restored just after it has renewed the longest direct lease with the
    grace period. The new cluster must grant no lease while the old holder relies on that."""
    world = stage.world
    _, _, holder = await nodes(stage)
    holder.host.slew(world.now, 0.9)
    lease = await open_lease(stage, holder, LONG_TTL_MS / 1000)
    await trio.sleep(0.3)
    await extend(stage, holder, lease)
    for host in world.nodes.values():
        world.hosts.kill(host, power=False, what="is restored")
        host.machine.begin_anew()
        world.hosts.start(host)
    await stage.ended(FOUNDING)
    if (left := world.locks.seconds_left(lease)) > 0:
        text = f"the restored cluster grants leases, but lease {lease} has {left:.3f} s left"
        raise Violation("a lease lasts as promised", text)


@story
async def clone_of_a_holder(stage):
    """The copy can neither renew the original's lease nor disturb it."""
    _, _, holder = await nodes(stage)
    async with holding(stage, [holder.host], TTL):
        stage.delay(CloneRequest, 0.1)
        await boot_clone(stage.world, holder)
        await trio.sleep(2 * TTL)
