"""More logins than bcrypt can check: the queue's limit and the cache, in virtual time."""

from functools import partial
from hashlib import sha256
from random import Random
from typing import NamedTuple

import pytest
import trio

from raftd.api.auth import login_queue, password_hash, recent_logins
from raftd.api.auth.login_queue import LoginQueue
from raftd.api.auth.logins import TOKENS
from raftd.errors import Busy
from raftd.etcd import attempts, status
from raftd.etcd.attempts import LoginLimiter, LoginSource
from tests.raftd.api.callers import ROOT
from tests.raftd.etcd.logins import doors
from tests.raftd.etcd.virtual import _body

pytestmark = pytest.mark.long

TIMEOUT = 7.0
RIGHT = {"name": "app", "password": "secret"}


@pytest.fixture
def checked(monkeypatch):
    """The passwords that bcrypt has checked."""
    monkeypatch.setattr(password_hash, "COST", 4)
    found, matches = [], password_hash.matches

    def counted(password, hashed):
        found.append(password)
        return matches(password, hashed)

    monkeypatch.setattr(password_hash, "matches", counted)
    return found


# ---- the queue


class Outcome(NamedTuple):
    result: str
    began: float
    seconds: float


class Node:
    """The queue of a node on which a check takes `cost` seconds."""

    def __init__(self, cost):
        self.cost, self.outcomes = cost, []
        self._queue, self._attempts = LoginQueue(), LoginLimiter()

    async def log_in(self, asker, timeout=TIMEOUT, *, hangs_up=TIMEOUT, is_right=True):
        async def verify():
            await trio.sleep(self.cost)
            return is_right

        began, result = trio.current_time(), "late"
        check = partial(self._attempts.check, asker, str(began), verify)
        with trio.move_on_after(min(timeout, hangs_up)):
            try:
                await self._queue.run(asker, began + timeout, check)
                await trio.sleep(0.01)  # the token is stored
                result = "served"
            except Busy:
                result = "rejected"
        self.outcomes.append(Outcome(result, began, trio.current_time() - began))
        return result


async def overload(node, random, askers, factor, seconds, **options):
    end = trio.current_time() + seconds
    async with trio.open_nursery() as nursery:
        while trio.current_time() < end:
            nursery.start_soon(partial(node.log_in, random.choice(askers), **options))
            await trio.sleep(random.expovariate(factor / node.cost))


@pytest.mark.parametrize("seed", range(8))
async def test_an_overloaded_node_serves_at_its_capacity(autojump_clock, seed):
    """No login times out, nearly all rejections are immediate, and the node recovers."""
    random = Random(seed)
    node, seconds = Node(random.choice((0.1, 0.25))), 25
    askers = [LoginSource(network=str(n)) for n in range(random.choice((1, 3, 200)))]
    askers += [LoginSource(client=str(n)) for n in range(random.choice((0, 0, 2)))]
    timeout = random.choice((2.0, TIMEOUT))
    await overload(node, random, askers, random.uniform(2, 3), seconds, timeout=timeout)
    results = [each.result for each in node.outcomes]
    waits = [each.seconds for each in node.outcomes if each.result == "rejected"]
    assert "late" not in results
    assert results.count("served") >= 0.95 * seconds / node.cost
    assert waits.count(0) >= 0.9 * len(waits) > 0
    assert await node.log_in(askers[0], timeout=2 * node.cost) == "served"


async def test_clients_whose_short_timeout_is_unknown_are_served(autojump_clock):
    node = Node(0.1)
    await overload(node, Random(0), [LoginSource(network="a")], 2, 20, hangs_up=2)
    assert sum(each.result == "served" for each in node.outcomes if each.began > 10) >= 90


async def test_a_burst_may_use_the_whole_timeout(autojump_clock):
    node = Node(0.06)
    async with trio.open_nursery() as nursery:
        for _ in range(80):
            nursery.start_soon(node.log_in, LoginSource(network="a"))
    assert {each.result for each in node.outcomes} == {"served"}


async def test_a_burst_of_unexpectedly_slow_checks_does_not_time_out(autojump_clock):
    node = Node(1.0)
    async with trio.open_nursery() as nursery:
        for _ in range(20):
            nursery.start_soon(node.log_in, LoginSource(network="a"))
    assert sorted(each.result for each in node.outcomes) == ["rejected"] * 14 + ["served"] * 6


async def test_a_flood_of_guesses_leaves_room_for_others(autojump_clock):
    node, flood = Node(0.1), [LoginSource(network=str(n)) for n in range(10)]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(partial(overload, node, Random(0), flood, 3, 25, is_right=False))
        await trio.sleep(2 * login_queue.BURST)
        for asker in [LoginSource(network="new"), LoginSource(client="app")] * 3:
            assert await node.log_in(asker, timeout=0.8 if asker.client else TIMEOUT) == "served"


async def test_the_port_rejects_with_code_14_and_serves_recent_logins(
    autojump_clock, tmp_path, monkeypatch, checked
):
    monkeypatch.setattr("tests.raftd.etcd.logins.HASHING", 0.25)
    async with doors(tmp_path) as (one, _):
        logins = [{"name": f"app{n}", "password": f"secret{n}"} for n in range(120)]
        for each in (RIGHT, *logins):
            await one.add(**each)
        await one.log_in()
        calls = [await one.begin("Authenticate", each) for each in logins]
        assert (await one.anew().begin("Authenticate", RIGHT)).status == status.OK
        await one.wait(TIMEOUT)
        results = [each.status for each in calls]
        (rejection,) = set(results) - {status.OK}
        assert rejection[0] == status.Grpc.UNAVAILABLE
        assert "too many logins" in rejection[1]
        assert results.count(status.OK) == len(checked) - 1 >= 12 / 0.25


# ---- the cache


async def test_a_burst_of_one_password_needs_one_check(autojump_clock, tmp_path, checked):
    async with doors(tmp_path) as (one, other):
        await one.add()
        body = _body("Authenticate", [RIGHT])
        calls = [one.raw("Authenticate", body) for _ in range(100)]
        await one.wait(0.5)
        assert [each.status for each in calls] == [status.OK] * 100
        stored = len(await one.tokens())
        token = await one.anew().log_in()
        assert (len(checked), len(await one.tokens())) == (1, stored)
        assert await other.read(token) == "served"
        assert "secret" not in repr(vars(one.port.api.clients.logins.recent))

        await one.port.api.store.delete(
            TOKENS + sha256(token.encode()).hexdigest().encode(), **ROOT
        )
        assert await one.log_in() != token
        await one.wait(recent_logins.LIFETIME + 1)
        await one.log_in()
        assert len(checked) == 2


@pytest.mark.parametrize("seed", range(2))
async def test_the_cache_never_changes_a_result(autojump_clock, tmp_path, checked, seed):
    """Only the current password is accepted, immediately after each change at any node."""
    random, current, count = Random(seed), None, 0
    async with doors(tmp_path) as both:
        await both[0].add(name="neighbor", password="a")
        for _ in range(12):
            admin, current = random.choice(both), random.choice(("a", "b", None))
            if current is None:
                await admin.port.api.clients.remove("app", **ROOT)
            else:
                await admin.add(password=current)
            door = both[0].anew(f"192.0.2.{random.randrange(2)}")
            for password in (*random.sample("ab", 2), *(2 * current if current else "")):
                found, count = await door.log_in(password=password), count + 1
                assert isinstance(found, str) == (password == current), found
        assert len(checked) < count
        await both[1].port.api.clients.remove("app", **ROOT)
        await both[0].wait(1.1)
        assert not both[0].port.api.clients.logins.recent._entries


async def test_the_cache_does_not_help_to_guess(autojump_clock, tmp_path, checked):
    """Otherwise a fast success would identify the right password among unlimited guesses."""
    async with doors(tmp_path) as (one, _):
        await one.add()
        await one.log_in()
        await one.anew("192.0.2.2").log_in()
        assert len(checked) == 2
        stranger = one.anew()
        for number in range(attempts.FAILURES):
            assert await stranger.log_in(password=str(number)) == status.WRONG_PASSWORD
        assert isinstance(await one.log_in(), str), "a client has its own attempts"
        assert await stranger.log_in() == status.TOO_MANY_REQUESTS
