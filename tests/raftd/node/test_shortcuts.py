"""Witnesses, promises and overlapping rounds wait for their feature level."""

import msgspec
import pytest
import trio

from raftd.state_machine import features
from raftd.wire import codec
from tests.raftd.node.cluster import running, until

NEW_FIELDS = {
    ("forward?", "after"),
    ("forward?", "wants_promise"),
    ("forward!", "promise"),
    ("append?", "promise"),
    ("append!", "saved_index"),
    ("read?", "term"),
    ("read?", "saved_index"),
    ("alive?", "term"),
    ("alive?", "saved_index"),
}


@pytest.mark.parametrize("level", [features.RELEASE_0_2, features.RELEASE_0_3])
async def test_the_new_fields_are_sent_only_at_the_new_level(
    autojump_clock, tmp_path, monkeypatch, level
):
    sent = set()

    def encode(envelope, original=codec.encode):
        fields = msgspec.to_builtins(envelope.message)
        sent.update((fields["type"], name) for name in fields)
        return original(envelope)

    monkeypatch.setattr(codec, "encode", encode)
    async with running(tmp_path, started=("n1", "n2")) as cluster:
        cluster.settings = msgspec.structs.replace(cluster.settings, feature_level=level)
        await cluster.start("n3")
        await until(lambda: all(h.node.feature_level == level for h in cluster.hosts.values()))
        leader, (follower, _) = await cluster.leader(), await cluster.followers()
        async with trio.open_nursery() as nursery:
            for number in range(20):
                nursery.start_soon(follower.put, "a", str(number))
                nursery.start_soon(follower.get, "a")
                nursery.start_soon(leader.put, "b", str(number))
                await trio.sleep(0.0005)
        await follower.node.leases.keep_alive([1], 1.0)
    assert sent & NEW_FIELDS == (NEW_FIELDS if level == features.RELEASE_0_3 else set())
