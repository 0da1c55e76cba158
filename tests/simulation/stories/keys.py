"""Stories of clusters whose members have their own keys. `ALL` has them by name."""

from __future__ import annotations

import trio

from raftd.config.credentials import CredentialsError
from raftd.node.keys import rotation
from raftd.raft.changes import AddMember, DemoteMember, PromoteMember, RemoveMember, ReplaceMember
from raftd.raft.key_changes import RenewKeys
from raftd.state_machine import features
from raftd.state_machine.kv.commands import Put, encode
from raftd.wire.joining import JoinRefused, JoinResponse
from tests.simulation.scenarios.keys import LOCKED_OUT, STRANGER, first_key
from tests.simulation.simulator.patches import Patches
from tests.simulation.simulator.stage import TIMEOUT
from tests.simulation.simulator.violation import Violation

ALL = {}
_NOW = {"dry_run": False, "force": True, "timeout": TIMEOUT}
HOUR = 3600
YEAR = 366 * 86_400


def story(tls="own"):
    def register(function):
        function.tls = tls
        ALL[function.__name__.replace("_", "-")] = function
        return function

    return register


def demand(condition, promise):
    if not condition:
        raise Violation(promise, "not in this story")


def off(stage, process):
    process.host.is_left_out = True
    stage.world.hosts.kill(process.host, power=False, what="is switched off")


async def on(stage, process):
    process.host.is_left_out = False
    stage.world.hosts.start(process.host)
    await stage.until(lambda: process.host.process)
    return process.host.process


async def change(process, what):
    return await process.order(process.node.change_members, what, **_NOW)


async def invite(stage, process, name, *, replaces=None, joins=True):
    """Returns the token."""
    world, url = stage.world, stage.world.plan.address(name)
    if not joins:
        world.keys.joining.add(name)
    what = AddMember(name, url) if replaces is None else ReplaceMember(replaces.name, name, url)
    await process.order(world.operators.invite, process.node, what, **_NOW)
    return world.keys.tokens[name]


async def nodes(stage):
    await stage.leader()
    await trio.sleep(1)
    return await stage.nodes()


async def ask(stage, token, certificate):
    while (answer := await stage.world.keys.ask(token, certificate)) is None:  # noqa: ASYNC110
        await trio.sleep(0.1)
    return answer


def pass_time(stage, seconds):
    for host in stage.world.nodes.values():
        host.wall_offset += seconds


def has_new_key(process):
    return process.host.keys.keyring.key not in {None, first_key(process.name)}


async def renewed(stage):
    def is_done():
        leader = stage.world.leader()
        return leader and not stage.world.keys.unsettled(leader.state.configuration)

    await stage.until(lambda: all(map(has_new_key, stage.world.up)) and is_done())


# ---- promotion


@story()
async def voter_off_during_a_replacement(stage):
    """Then the only voter that knows both the new one and the absent one dies."""
    leader, old, absent = await nodes(stage)
    off(stage, absent)
    await invite(stage, leader, "n4", replaces=old)
    await trio.sleep(8)
    warning = leader.node.report().warning
    voters = leader.state.configuration.voters
    await stage.world.keys.demand_election([name for name in voters if name != leader.name])
    assert (
        f"promotion of n4 is waiting for {absent.name}, which must be started or removed" in warning
    )


@story()
async def replaced_voter_is_needed(stage):
    """The leader dies in the joint configuration. The successor has the longest log, and needs the
    vote of its predecessor, which has never heard of it."""
    leader, other, old = await nodes(stage)
    off(stage, old)
    await invite(stage, leader, "n4", replaces=old)
    while not other.state.configuration.is_joint:  # noqa: ASYNC110
        await trio.sleep(0.001)
    stage.cut_off(other)
    write = encode(Put(b"longer", b""))
    leader.ask(lambda: leader.node.propose(write, uid=0, timeout=TIMEOUT))
    await trio.sleep(0.3)
    new = stage.world.nodes["n4"].process
    assert new.state.configuration.is_joint
    assert new.state.persisted_index > other.state.persisted_index
    off(stage, leader)
    stage.heal()
    await stage.world.keys.demand_election([other.name, old.name, "n4"])


@story("tokens")
async def third_host_is_late(stage):
    """The second host fails before the third has joined."""
    stage.world.keys.joining.add("n3")
    first = await stage.leader()
    await trio.sleep(8)
    status = await first.order(first.node.status, timeout=1)
    off(stage, stage.world.nodes["n2"].process)
    await trio.sleep(3)
    demand(first.leads, "the first host writes alone")
    assert first.node.feature_level == features.SUPPORTED
    assert "`raftctl members promote n2`" in status.members[0].warnings[0]
    assert "has not joined" in status.members[2].problem
    stage.world.keys.joining.remove("n3")


@story("tokens")
async def two_voters_on_request(stage):
    stage.world.keys.joining.add("n3")
    first = await stage.leader()
    await change(first, PromoteMember("n2"))
    await stage.until(lambda: first.state.configuration.voters == ("n1", "n2"))
    stage.world.keys.joining.remove("n3")


@story("tokens")
async def early_joiner_starts_late(stage):
    """The list from its join does not have the leader yet, and it has no log."""
    world = stage.world
    world.keys.joining.add("n3")
    world.network.cut = {("n1", "n2"), ("n2", "n1")}
    first = await stage.leader()
    await stage.until(lambda: "n2" in world.nodes)
    await change(first, PromoteMember("n3"))
    world.keys.joining.remove("n3")
    await stage.until(lambda: first.state.committed_configuration.voters == ("n1", "n3"))
    await trio.sleep(1)
    await stage.transfer_leadership(world.nodes["n3"].process)
    stage.heal()
    await stage.until(lambda: "n2" in first.state.configuration.voters)


# ---- renewal


@story()
async def member_off_during_a_renewal(stage):
    """It returns after years, and one of the others is gone."""
    leader, _, absent = await nodes(stage)
    off(stage, absent)
    await change(leader, RenewKeys())
    await trio.sleep(10)
    warning = leader.node.report().warning
    pass_time(stage, 3 * YEAR)
    await stage.world.keys.demand_election([leader.name, absent.name])
    assert f"is waiting for {absent.name}, which must be started or removed" in warning


@story()
async def power_loss_after_each_step_of_a_renewal(stage):
    leader, victim, _ = await nodes(stage)
    await change(leader, RenewKeys())
    host = victim.host

    def listed():
        return leader.state.committed_configuration.keys[host.name].certificates

    for is_reached in (
        lambda: host.keys.keyring.next_key or len(listed()) == 2,
        lambda: len(listed()) == 2,
        lambda: host.process and host.process.port.shown != victim.port.shown,
        lambda: len(listed()) == 1,
    ):
        with trio.move_on_after(20):
            while not is_reached():  # noqa: ASYNC110
                await trio.sleep(0.002)
        stage.world.hosts.kill(host, power=True, what="loses power")
        await on(stage, victim)
    await stage.world.keys.demand_election([leader.name, host.name])
    demand(has_new_key(victim), "a renewal continues")


@story()
async def new_key_cannot_be_loaded_at_first(stage):
    leader, victim, _ = await nodes(stage)
    renewing = victim.node.keys._renewal

    def fail_once(key):
        renewing._use_key = victim.port.use_key
        raise CredentialsError("too many open files in system")

    renewing._use_key = fail_once
    await change(leader, RenewKeys())
    await trio.sleep(15)
    (listed,) = stage.world.leader().state.configuration.keys[victim.name].certificates
    demand(has_new_key(victim) and victim.port.shown.certificate == listed, "a renewal continues")


@story()
async def a_year_later(stage):
    with Patches() as patches:
        patches.set(rotation, "POLL_INTERVAL", 5.0)
        processes = await nodes(stage)
        pass_time(stage, YEAR - 3 * 86_400)
        await trio.sleep(8)
        assert not any(map(has_new_key, processes))
        pass_time(stage, 3 * 86_400)
        await renewed(stage)


@story()
async def renewal_while_a_token_is_open(stage):
    leader, *_ = await nodes(stage)
    token = await invite(stage, leader, "n4", joins=False)
    await change(leader, RenewKeys())
    await trio.sleep(8)
    answer = await stage.world.keys.ask(token, first_key("n4").certificate)
    demand(isinstance(answer, JoinResponse), "a token works for an hour")
    stage.world.keys.joining.remove("n4")


@story("authority")
async def from_the_authority_to_own_keys(stage):
    leader, follower, _ = await nodes(stage)
    await change(follower, RenewKeys(first=True))
    await renewed(stage)
    await trio.sleep(1)
    assert leader.port.trust.by_authority == frozenset()


# ---- tokens


@story()
async def tokens_expire_and_are_used_once(stage):
    leader, follower, _ = await nodes(stage)
    keys, own = stage.world.keys, first_key("n4").certificate
    follower.host.wall_offset = 5 * HOUR  # only the leader's clock counts
    expired = await invite(stage, follower, "n4", joins=False)
    pass_time(stage, HOUR)
    await trio.sleep(0.5)
    answer = await ask(stage, expired, STRANGER)
    demand(isinstance(answer, JoinRefused), "only admitted keys")
    assert "expired; run `raftctl members token n4`" in answer.reason

    replaced = await keys.new_token("n4")
    token, _ = await follower.order(follower.node.keys.joining.token, "n4", timeout=TIMEOUT)
    await trio.sleep(0.5)
    assert (await ask(stage, replaced, STRANGER)).kind == "unknown"
    assert "another member has" in (await ask(stage, token, leader.port.shown.certificate)).reason
    first = await ask(stage, token, own)
    pass_time(stage, HOUR)
    await trio.sleep(0.5)
    assert isinstance(first, JoinResponse)
    assert await ask(stage, token, own) == first
    assert "UTC from 192.0.2.9 with another key" in (await ask(stage, token, STRANGER)).reason
    keys.joining.remove("n4")


@story()
async def two_hosts_with_one_token(stage):
    leader, *_ = await nodes(stage)
    token = await invite(stage, leader, "n4", joins=False)
    await trio.sleep(0.5)
    answers = []

    async def join(certificate):
        answers.append(await ask(stage, token, certificate))

    async with trio.open_nursery() as nursery:
        for certificate in (b"one", b"other"):
            nursery.start_soon(join, certificate)
    admitted = {
        members.keys["n4"].certificates for _, members in leader.state.configurations[-2:]
    } - {()}
    demand(len(admitted) == 1, "only admitted keys")
    assert {type(each) for each in answers} == {JoinResponse, JoinRefused}
    await change(leader, RemoveMember("n4"))


@story()
async def join_without_a_quorum(stage):
    leader, *others = await nodes(stage)
    token = await invite(stage, leader, "n4", joins=False)
    for each in others:
        off(stage, each)
    await trio.sleep(3)
    answer = await ask(stage, token, STRANGER)
    assert (answer.kind, "no leader" in answer.reason) == ("later", True)
    await on(stage, others[0])
    await nodes(stage)
    assert isinstance(await ask(stage, token, first_key("n4").certificate), JoinResponse)
    stage.world.keys.joining.remove("n4")


# ---- removal


@story()
async def removal_is_remembered(stage):
    """A node loses its state, so its log no longer shows that the removal is committed."""
    leader, other, removed = await nodes(stage)
    report = await change(removed, RemoveMember(removed.name))
    assert report.index is not None
    await trio.sleep(5)
    assert removed.state.is_removed
    off(stage, leader)
    off(stage, other)
    other.host.machine = None
    other = await on(stage, other)
    demand(not other.port.trust.accepts(removed.port.shown), LOCKED_OUT)


@story()
async def leader_removes_itself(stage):
    old, follower, _ = await nodes(stage)
    await change(follower, RemoveMember(old.name))
    await trio.sleep(0.3)
    assert stage.world.leader() not in {None, old}
    await trio.sleep(1)
    demand(not follower.port.trust.accepts(old.port.shown), LOCKED_OUT)


@story()
async def missed_removal(stage):
    leader, removed, absent = await nodes(stage)
    await change(leader, DemoteMember(absent.name))
    off(stage, absent)
    await trio.sleep(3)
    report = await change(leader, RemoveMember(removed.name))
    assert (
        f"{absent.name} continues to trust {removed.name} until it has caught up" in report.warnings
    )
    stage.cut_off(absent)
    absent = await on(stage, absent)
    assert absent.port.trust.accepts(removed.port.shown)
    stage.heal()
    await trio.sleep(3)
    demand(not absent.port.trust.accepts(removed.port.shown), LOCKED_OUT)


@story()
async def learner_that_knows_nobody(stage):
    """All voters were replaced while it was off. It gets the new list without a quorum."""
    first, second, learner = await nodes(stage)
    await change(first, DemoteMember(learner.name))
    off(stage, learner)
    for name, old in (("n4", second), ("n5", first)):
        await invite(stage, first, name, replaces=old)
        await stage.until(lambda old=old: old.state.is_removed)
    leader = await stage.leader(after=first)
    for each in stage.world.up:
        if each is not leader:
            off(stage, each)
    learner = await on(stage, learner)
    await trio.sleep(4)
    assert not learner.port.trust.accepts(leader.port.shown)
    token, _ = await leader.order(leader.node.keys.joining.token, learner.name, timeout=TIMEOUT)
    assert isinstance(await ask(stage, token, STRANGER), JoinRefused)
    answer = await ask(stage, token, learner.port.shown.certificate)
    assert answer.roster.members.voters == ("n4", "n5")
    pass_time(stage, HOUR)
    assert (await ask(stage, token, learner.port.shown.certificate)).kind == "unknown"
