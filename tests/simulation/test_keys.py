"""Members with their own keys: the stories, and more seeds than test_simulation.py has."""

from __future__ import annotations

from collections import Counter
from random import Random

import msgspec
import pytest
import trio

from raftd.api.admin.keys import MemberKeys
from raftd.api.base.access import Caller
from raftd.errors import NotPermitted
from raftd.raft.changes import AddMember
from raftd.raft.key_changes import RenewKeys
from raftd.wire import codec, joining
from raftd.wire.client_messages import RosterRequest
from tests.raftd.varlink.fake_node import FakeNode
from tests.simulation.campaign import one_line, run_seed
from tests.simulation.scenarios.keys import STRANGER, first_key
from tests.simulation.simulator.stage import play
from tests.simulation.stories import keys as stories_keys


@pytest.mark.parametrize("name", stories_keys.ALL)
@pytest.mark.long
def test_stories(name):
    result = play(stories_keys.ALL[name]).run()
    assert not result.property, f"{result.property}: {result.text}"


@pytest.mark.long
def test_seeds_with_own_keys_violate_no_property():
    happened = Counter()
    for seed in range(78, 200, 16):
        result = run_seed(seed)
        assert not result.property, one_line(result)
        happened.update(result.faults)
    assert happened.keys() >= {"new key", "joined with a token", "certificate refused"}


@pytest.mark.long
@pytest.mark.parametrize("unreachable", range(3))
@pytest.mark.parametrize("seed", range(4))
def test_one_wrong_clock_invalidates_no_join_token(seed, unreachable):
    """A node restarts with a date at which its key is due, and at first reaches only some voters.
    The token is used as soon as that node reaches all voters and leads."""

    async def story(stage):
        random, world = Random(f"{seed} {unreachable}"), stage.world
        leader, wrong, other = await stories_keys.nodes(stage)
        token = await stories_keys.invite(stage, leader, "n4", joins=False)
        await trio.sleep(1)
        before = leader.state.configuration.keys[wrong.name]
        stories_keys.off(stage, wrong)
        wrong.host.wall_offset = random.choice((-1, 1)) * random.uniform(1, 9) * stories_keys.YEAR
        for each in (other, leader)[:unreachable]:
            stage.cut_link(wrong, each)
        wrong = await stories_keys.on(stage, wrong)
        await trio.sleep(random.uniform(1, 15))
        stage.heal()
        await trio.sleep(1)
        await stage.transfer_leadership(wrong)
        assert wrong.host.keys.keyring.next_key is None
        assert wrong.state.configuration.keys[wrong.name] == before
        answer = await stories_keys.ask(stage, token, first_key("n4").certificate)
        assert isinstance(answer, joining.JoinResponse), answer
        world.keys.joining.remove("n4")

    _play(story)


def test_a_renewal_continues_when_the_token_has_expired():
    async def story(stage):
        leader, wrong, _ = await stories_keys.nodes(stage)
        await stories_keys.invite(stage, leader, "n4", joins=False)
        await stories_keys.change(leader, RenewKeys())
        stories_keys.pass_time(stage, stories_keys.HOUR + 1)
        wrong.host.wall_offset = 0
        await stage.until(lambda: all(map(stories_keys.has_new_key, stage.world.up)))
        stage.world.keys.joining.remove("n4")

    _play(story)


def test_no_request_without_the_secret_changes_or_shows_anything():
    async def story(stage):
        leader, *_ = await stories_keys.nodes(stage)
        token = joining.read_token(await stories_keys.invite(stage, leader, "n4", joins=False))
        right = joining.encode(joining.JoinRequest("n4", token.secret, STRANGER, 2))
        last_index, random, kinds = leader.state.log.last_index, Random(0), set()
        for _ in range(1000):
            data = bytearray(right)
            data[right.index(token.secret) + random.randrange(16)] ^= random.randrange(1, 256)
            for _ in range(random.randrange(3)):
                place = random.randrange(len(data))
                data[place : place + random.randrange(3)] = random.randbytes(random.randrange(3))
            if token.secret not in data:
                answer = await leader.port.anonymous(bytes(data), "192.0.2.9")
                kinds.add(answer and joining.decode(answer).kind)
        assert kinds == {None, "unknown"}
        assert leader.state.log.last_index == last_index
        stage.world.keys.joining.remove("n4")

    _play(story)


def test_a_certificate_is_valid_only_for_one_membership_of_a_name():
    async def story(stage):
        leader, follower, other = await stories_keys.nodes(stage)
        own = follower.node.peers._envelope(leader.name, RosterRequest())
        later = msgspec.structs.replace(own, node_id=(99).to_bytes(8, "big") + bytes(8))

        def send(envelope, shown):
            return leader.ask(lambda: leader.port.handler(codec.encode(envelope), shown))

        assert await send(own, follower.port.shown)
        assert await send(later, follower.port.shown) is None
        assert await send(own, other.port.shown) is None
        assert await send(own, None) is None

    _play(story)


async def test_only_administrators_get_tokens_and_renew_keys():
    keys, user = MemberKeys(FakeNode()), {"caller": Caller(4242), "timeout": 1}
    for call in (
        lambda: keys.invite(AddMember("n4", "host4"), dry_run=False, force=False, **user),
        lambda: keys.token("n2", **user),
        lambda: keys.renew(first=True, **user),
    ):
        with pytest.raises(NotPermitted):
            await call()


def _play(story, tls="own"):
    story.tls = tls
    result = play(story).run()
    assert not result.property, f"{result.property}: {result.text}"
