"""A program waits for a lock, and knows when it has lost it."""

from __future__ import annotations

from typing import Any

import pytest

from raftd.client import Client, Compare, NoQuorum, Refused, SessionLost, TimedOut
from raftd.client.locks import AsyncLock
from tests.raftd.client.answers import base64
from tests.raftd.client.leasing import Clock, held
from tests.support.fake_daemon import Error, FakeDaemon, Stream


@pytest.fixture(autouse=True)
def revoked(daemon: FakeDaemon, clock: Clock) -> None:
    daemon.answers["Revoke"] = {"existed": True}


def waiting(before: int) -> dict[str, Any]:
    return held(1015) | {"waiting": before}


def has_token(token: int) -> dict[str, Any]:
    return held(1015) | {"token": token}


def test_a_program_has_a_lock_when_it_is_its_turn(client: Client, daemon: FakeDaemon) -> None:
    daemon.answers["Session"] = Stream([held(1015), waiting(2), waiting(1), has_token(9)])
    with client.lock("backup") as lock:
        lock.check()
        assert (lock.id, lock.token) == (8, 9)
    (asked,) = daemon.asked("Session")
    assert asked["lock"] == base64("backup")
    assert "file" not in asked
    assert len(daemon.asked("Revoke")) == 1


@pytest.mark.parametrize("wait", [0, 0.02])
def test_a_program_does_not_wait_for_longer_than_it_wants(
    client: Client, daemon: FakeDaemon, wait: float
) -> None:
    daemon.answers["Session"] = Stream([held(1015), waiting(1)])
    with pytest.raises(TimedOut, match=f'no lock "backup" from .* within {wait:g} s'):
        client.lock("backup", wait=wait)
    assert len(daemon.asked("Revoke")) == 1, "the next one need not wait for it"


@pytest.mark.parametrize("earlier_replies", range(4))
def test_the_wait_ends_with_the_reply_that_grants_the_lock(
    client: Client, daemon: FakeDaemon, monkeypatch: pytest.MonkeyPatch, earlier_replies: int
) -> None:
    """The reply may arrive between two waits, and is then read by `check` or `remaining`."""
    receive = AsyncLock._receive

    async def read_one_reply(lock: AsyncLock) -> None:
        if not lock.token:
            await receive(lock, 60)

    async def wait_for_reply(lock: AsyncLock, seconds: float) -> None:
        assert not lock.token, "it waits although it has the lock"
        await receive(lock, seconds)

    monkeypatch.setattr(AsyncLock, "check", read_one_reply)
    monkeypatch.setattr(AsyncLock, "_receive", wait_for_reply)
    daemon.answers["Session"] = Stream([held(1015), *[waiting(1)] * earlier_replies, has_token(9)])
    with client.lock("backup") as lock:
        assert lock.token == 9


def test_a_program_that_does_not_wait_gets_a_free_lock(client: Client, daemon: FakeDaemon) -> None:
    daemon.answers["Session"] = Stream([held(1015), has_token(9)])
    with client.lock("backup", wait=0) as lock:
        assert lock.token == 9


@pytest.mark.parametrize("now", [has_token(12), waiting(1)], ids=["token", "waiting"])
def test_a_lock_is_lost_if_its_key_was_replaced_during_a_restart(
    client: Client, daemon: FakeDaemon, now: dict[str, Any]
) -> None:
    streams = iter([Stream([has_token(9)], ends=True), Stream([held(1016), now])])
    daemon.answers["Session"] = lambda _: next(streams)
    with (
        pytest.raises(SessionLost, match="its key was deleted"),
        client.lock("backup") as lock,
    ):
        lock.wait(3600)
    first, second = daemon.asked("Session")
    assert second["resume"] == 8
    assert second["lock"] == first["lock"]


def test_a_lock_keeps_its_token_through_a_restart(client: Client, daemon: FakeDaemon) -> None:
    now = Stream([held(1016), held(1017) | {"token": 9}])
    streams = iter([Stream([has_token(9)], ends=True), now])
    daemon.answers["Session"] = lambda _: next(streams)
    with client.lock("backup") as lock:
        while lock.until < 1017:
            lock.wait(0.01)
        lock.check()
        assert lock.token == 9


def test_a_transaction_compares_a_token(client: Client, daemon: FakeDaemon) -> None:
    daemon.answers["Txn"] = {"succeeded": True, "revision": 9, "failed": [], "results": []}
    client.txn([Compare("backup", held=9)])
    assert daemon.asked("Txn")[0]["compare"] == [{"key": base64("backup"), "is": "=", "held": 9}]


def test_a_wait_outlasts_a_restore_but_not_a_removal(client: Client, daemon: FakeDaemon) -> None:
    outage = Error("io.raftd.Leases.NoQuorum", {"reason": "no leader"})
    restored = Error("io.raftd.Leases.Refused", {"reason": "not yet", "code": "unavailable"})
    answers = iter([outage, restored, restored, outage, Stream([has_token(9)])])
    daemon.answers["Session"] = lambda _: next(answers)
    with pytest.raises(NoQuorum):
        client.lock("backup", wait=0)
    daemon.answers["Get"] = Error(
        "io.raftd.KV.Refused", {"reason": "removed", "code": "unavailable"}
    )
    with pytest.raises(Refused, match="removed"):
        client.lock("backup")
    daemon.answers["Get"] = {"item": None}
    with client.lock("backup") as lock:
        assert lock.token == 9
