"""Members with their own keys: the stories, and more seeds than test_simulation.py has."""

from __future__ import annotations

from collections import Counter
from random import Random

import msgspec
import pytest

from raftd.api.access import Caller
from raftd.api.keys import Keys
from raftd.errors import NotPermitted, Refused
from raftd.raft import configuration
from raftd.raft.changes import AddMember
from raftd.raft.key_changes import RenewKeys
from raftd.wire import codec, joining
from raftd.wire.client_messages import RosterRequest
from tests.simulation import stories_keys
from tests.simulation.campaign import one_line, run_seed
from tests.simulation.keys import STRANGER
from tests.simulation.stage import play
from tests.varlink.fake_node import FakeNode


@pytest.mark.parametrize("name", stories_keys.ALL)
@pytest.mark.long
def test_stories(name):
    result = play(stories_keys.ALL[name]).run()
    assert not result.property, f"{result.property}: {result.text}"


@pytest.mark.long
def test_seeds():
    happened = Counter()
    for seed in range(78, 200, 16):
        result = run_seed(seed)
        assert not result.property, one_line(result)
        happened.update(result.faults)
    assert happened.keys() >= {"new key", "joined with a token", "certificate refused"}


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
                answer = await leader.port.guests(bytes(data), "192.0.2.9")
                kinds.add(answer and joining.decode(answer).kind)
        assert kinds == {None, "unknown"}
        assert leader.state.log.last_index == last_index
        stage.world.keys.joining.remove("n4")

    _play(story)


def test_a_certificate_is_for_one_membership_of_a_name():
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


def test_own_keys_wait_for_the_feature_level():
    async def story(stage):
        stage.world.nodes["n3"].is_left_out = True
        leader, _ = await stories_keys.nodes(stage)
        with pytest.raises(Refused, match="all members to run raftd"):
            await stories_keys.change(leader, RenewKeys(first=True))
        assert b"keys" not in configuration.encode(leader.state.configuration)

    _play(story, "authority")


async def test_only_administrators_get_tokens_and_renew_keys():
    keys, user = Keys(FakeNode()), {"caller": Caller(4242), "timeout": 1}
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
