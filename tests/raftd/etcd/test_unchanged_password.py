"""Setting a password with `if_changed`, in virtual time."""

import pytest
import trio

from raftd.errors import Invalid
from raftd.etcd import status
from tests.raftd.api.callers import ROOT
from tests.raftd.etcd.logins import APP, WATCH, cheap_hashes, doors  # noqa: F401


async def changes(door, password):
    new, old, _ = await door.port.api.clients.add("app", APP, password, if_changed=True, **ROOT)
    return new != old


async def test_only_another_password_logs_the_client_out(autojump_clock, tmp_path):
    async with doors(tmp_path) as (one, other):
        assert await changes(one, "secret")
        token = await one.log_in()
        watch = await one.begin("Watch", WATCH, headers=[("token", token)])
        assert not await changes(other, "secret")
        assert (await one.read(token), watch.status) == ("served", None)
        assert await changes(other, "x" * 72)
        assert await one.read(token) == status.INVALID_TOKEN
        with pytest.raises(Invalid):  # although bcrypt would find it equal
            await changes(one, "x" * 73)


async def test_one_of_several_concurrent_calls_makes_the_change(autojump_clock, tmp_path):
    async def run(door):
        results.append(await changes(door, "secret"))

    results = []
    async with doors(tmp_path) as both, trio.open_nursery() as nursery:
        for door in both * 2:
            nursery.start_soon(run, door)
    assert sorted(results) == [False, False, False, True]
