"""A program knows until when it may rely on a lease or a session, whatever the daemon does."""

from __future__ import annotations

import os
import threading

import pytest

from raftd.client import Client, LeaseLost, Put, Refused, SessionLost, leases
from tests.raftd.client.answers import base64
from tests.raftd.client.leasing import Clock, asked, held
from tests.support.fake_daemon import Error, FakeDaemon, Stream

WRITTEN = {"revision": 9, "existed": False}
LOST = Error("io.raftd.Leases.Lost", {"lease": 8, "reason": "it has ended, or was revoked"})


def test_a_lease_reports_its_remaining_time(
    client: Client, daemon: FakeDaemon, clock: Clock
) -> None:
    daemon.answers.update(
        Grant=held(1030, ttl=30), KeepAlive=held(1050, ttl=30), Revoke={"existed": True}
    )
    with client.lease(30) as lease:
        assert (lease.id, lease.ttl, lease.until, lease.remaining) == (8, 30, 1030, 30)
        clock.now = 1020
        lease.keep_alive()
        assert lease.remaining == 30
        clock.now = 1060
        assert lease.remaining == 0
    assert asked(daemon, "Grant") == [{"ttl_ms": 30_000}]
    assert asked(daemon, "KeepAlive") == asked(daemon, "Revoke") == [{"lease": 8}]


def test_renewing_a_lost_lease_raises_lease_lost(
    client: Client, daemon: FakeDaemon, clock: Clock
) -> None:
    daemon.answers.update(Grant=held(1030), KeepAlive=LOST, Revoke={"existed": False})
    with client.lease(30) as lease, pytest.raises(LeaseLost, match="lease 8 is lost: it has ended"):
        lease.keep_alive()
    assert lease.revoke() is False


def test_a_failed_revocation_on_exit_raises_nothing(
    client: Client, daemon: FakeDaemon, clock: Clock
) -> None:
    daemon.answers.update(
        Grant=held(1030), Revoke=Error("io.raftd.Leases.NoQuorum", {"reason": "no leader"})
    )
    with client.lease(30):
        pass
    assert len(daemon.asked("Revoke")) == 1


def test_a_refused_grant_raises_refused(client: Client, daemon: FakeDaemon) -> None:
    daemon.answers["Grant"] = Error("io.raftd.Leases.Refused", {"reason": "not yet"})
    daemon.answers["Session"] = daemon.answers["Grant"]
    for method in (lambda: client.lease(30), client.session):
        with pytest.raises(Refused, match="refused: not yet"):
            method()


def test_keys_are_put_with_a_lease_a_session_or_an_id(
    client: Client, daemon: FakeDaemon, clock: Clock
) -> None:
    outcome = {"succeeded": True, "revision": 9, "failed": [], "results": []}
    daemon.answers.update(Grant=held(1030), Put=WRITTEN, Txn=outcome)
    daemon.answers["Session"] = Stream([held(1015, lease=5)])
    lease = client.lease(30)
    with client.session() as session:
        for each in (lease, session, 7, None):
            client.put("k", "v", lease=each)
    client.txn([], [Put("k", "v", lease=lease)])
    put = {"key": base64("k"), "value": base64("v")}
    assert asked(daemon, "Put") == [put | {"lease": 8}, put | {"lease": 5}, put | {"lease": 7}, put]
    assert asked(daemon, "Txn")[0]["then"] == [
        {"put": base64("k"), "value": base64("v"), "lease": 8}
    ]


def test_a_session_lasts_until_the_deadline_that_the_daemon_has_reported(
    client: Client, daemon: FakeDaemon, clock: Clock
) -> None:
    go_on = threading.Event()
    daemon.answers["Session"] = Stream([held(1015), go_on, held(1020)])
    with client.session() as session:
        session.check()
        assert (session.id, session.remaining) == (8, 15)
        clock.now = 1010
        assert session.remaining == 5
        go_on.set()
        while session.until == 1015:
            session.wait(0.01)
        assert session.remaining == 10
    assert asked(daemon, "Session") == [{}]
    assert asked(daemon, "Revoke") == [{"lease": 8}]


def test_a_session_without_replies_is_lost_exactly_when_its_reserve_begins(
    client: Client, daemon: FakeDaemon, clock: Clock
) -> None:
    """The client never reconnects to retry, because closing the connection revokes the session."""
    daemon.answers["Session"] = Stream([held(1015)])
    with client.session(reserve=5) as session:
        clock.now = 1009.9
        session.check()
        clock.now = 1010
        with pytest.raises(SessionLost, match=r"could not keep it alive for 10 s"):
            session.check()
        clock.now = 1000
        with pytest.raises(SessionLost):
            session.wait(10)
    assert len(daemon.asked("Session")) == 1


def test_a_session_cannot_reserve_all_its_time(client: Client, daemon: FakeDaemon) -> None:
    for reserve in (-1, 11):
        with pytest.raises(ValueError, match=f"reserve must be 0 to 10 seconds, not {reserve}"):
            client.session(reserve=reserve)
    assert daemon.calls == []


def test_a_wait_ends_when_the_session_is_lost(
    client: Client, daemon: FakeDaemon, clock: Clock
) -> None:
    daemon.answers.update(Session=Stream([held(1015), LOST]), Revoke={"existed": False})
    with (
        client.session() as session,
        pytest.raises(SessionLost, match="lease 8 is lost: it has ended, or was revoked"),
    ):
        session.wait(3600)
    assert session.remaining == 0


def test_a_session_that_was_closed_is_over(
    client: Client, daemon: FakeDaemon, clock: Clock
) -> None:
    daemon.answers.update(Session=Stream([held(1015)]), Revoke={"existed": True})
    with client.session() as session:
        pass
    assert session.remaining == 0
    with pytest.raises(SessionLost, match="the program has ended the session"):
        session.check()


def test_a_child_that_leaves_does_not_end_what_its_parent_holds(
    daemon: FakeDaemon, clock: Clock
) -> None:
    """After os.fork(), both processes leave the `with` blocks."""
    daemon.answers.update(
        Session=Stream([held(1015)]), Grant=held(1030, ttl=30, lease=9), Revoke={"existed": True}
    )
    client = Client(daemon.path)
    with client, client.session() as session, client.lease(30) as lease:
        if (child := os.fork()) == 0:
            try:
                lease.__exit__()
                session.__exit__()
            finally:
                os._exit(0)
        os.waitpid(child, 0)
        assert daemon.asked("Revoke") == []
        session.check()
    assert len(daemon.asked("Revoke")) == 2


def test_a_session_is_resumed_when_the_daemon_was_restarted(
    client: Client, daemon: FakeDaemon, clock: Clock
) -> None:
    """The new daemon finds no quorum at first. That is no loss either."""
    no_quorum = Error("io.raftd.Leases.NoQuorum", {"reason": "no leader"})
    streams = iter([Stream([held(1015)], ends=True), no_quorum, Stream([held(1021)])])
    daemon.answers["Session"] = lambda _: next(streams)
    with client.session() as session:
        clock.now = 1006
        while session.until == 1015:
            session.wait(0.01)
        assert session.remaining == 15
    assert asked(daemon, "Session") == [{}, {"resume": 8}, {"resume": 8}]


def test_a_resumed_session_relies_on_the_grace_period_of_the_earlier_daemon(
    client: Client, daemon: FakeDaemon, clock: Clock
) -> None:
    resumed = Stream([held(1016)], ends=True)
    streams = iter([Stream([held(1025)], ends=True), resumed, Stream([])])
    daemon.answers["Session"] = lambda _: next(streams)
    with client.session() as session:
        while len(asked(daemon, "Session")) < 3:
            session.wait(0.01)
        clock.now = 1020
        session.check()
        assert session.until == 1025


def test_a_session_whose_lease_has_ended_cannot_be_resumed(
    client: Client, daemon: FakeDaemon, clock: Clock
) -> None:
    streams = iter([Stream([held(1015)], ends=True), LOST])
    daemon.answers.update(Session=lambda _: next(streams), Revoke={"existed": False})
    with client.session() as session, pytest.raises(SessionLost, match="it has ended"):
        session.wait(3600)


def test_a_check_after_a_long_pause_reads_the_newest_reply(
    client: Client, daemon: FakeDaemon, clock: Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The socket is full of old replies, and the newest ones come when those are read."""
    monkeypatch.setattr(leases, "POLL_S", 20.0)  # so long `check` waits for them
    go_on = threading.Event()
    daemon.answers["Session"] = Stream([held(1015), held(1018), go_on, held(1021), held(5000)])
    with client.session() as session:
        clock.now = 4990
        while session.until == 1015:
            pass  # the second reply is on its way
        assert session.remaining == 0
        go_on.set()
        session.check()
        assert session.remaining == 10
