"""A watch delivers each revision once and in order, whatever happens to the daemon."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

from raftd.client import Client, Event, NoDaemon, Refused, TimedOut
from tests.raftd.client.answers import base64, change, event, item, keys
from tests.support.fake_daemon import Error, FakeDaemon, Stream
from tests.support.waiting import PATIENCE_S, wait_until

TRIMMED = Error("io.raftd.KV.Trimmed", {"first": 50})


def after(daemon: FakeDaemon) -> list[int]:
    """Where each stream began."""
    return [call["after"] for call in daemon.asked("Watch")]


def test_a_watch_without_a_revision_starts_at_the_current_one(
    client: Client, daemon: FakeDaemon
) -> None:
    daemon.answers["Range"] = keys(10)
    daemon.answers["Watch"] = Stream(
        [
            change(11, event(11, "app/a", "1"), event(11, "app/b", None)),
            change(12),
            change(15),
            change(16, event(16, "app/a", "2")),
        ]
    )
    with client.watch("app/", prefix=True) as changes:
        assert len(daemon.asked("Range")) == 1, "the position is known when the block begins"
        first, second = next(changes), next(changes)
    assert [(each.key, each.text) for each in first.events] == [("app/a", "1"), ("app/b", None)]
    assert (first.revision, second.revision, first.resync) == (11, 16, False)
    assert daemon.asked("Watch") == [{"key": base64("app/"), "prefix": True, "after": 10}]


def test_other_calls_work_while_a_watch_is_open(client: Client, daemon: FakeDaemon) -> None:
    daemon.answers["Watch"] = Stream([change(11, event(11, "k"))])
    daemon.answers["Get"] = {"item": item("k", "v")}
    with client.watch("k", after=10) as changes:
        for _ in changes:
            found = client.get("k")
            break
    assert found == client.get("k")


def test_a_lost_connection_loses_and_repeats_nothing(client: Client, daemon: FakeDaemon) -> None:
    """The second daemon sends a revision again, and the third begins with an older one."""
    streams = iter(
        [
            Stream([change(11, event(11, "k"))], ends=True),
            Stream([change(11, event(11, "k")), change(12, event(12, "k"))], ends=True),
            Stream([change(13)], ends=True),
            Stream([change(9, event(9, "k")), change(14, event(14, "k"))]),
        ]
    )
    daemon.answers["Watch"] = lambda _: next(streams)
    with client.watch("k", after=10) as changes:
        assert [next(changes).revision for _ in range(3)] == [11, 12, 14]
    assert after(daemon) == [10, 11, 12, 13]


def test_after_trimmed_history_the_keys_are_read_again(client: Client, daemon: FakeDaemon) -> None:
    answers = iter([TRIMMED, Stream([change(62, event(62, "app/c", None))])])
    pages = iter([keys(60, item("app/a", "1", 7), more=True), keys(60, item("app/c", "3", 55))])
    daemon.answers.update(Watch=lambda _: next(answers), Range=lambda _: next(pages))
    with client.watch("app/", prefix=True, after=10) as changes:
        resync, change_after = next(changes), next(changes)
    assert (resync.revision, resync.resync) == (60, True)
    assert resync.events == (Event(7, "app/a", b"1", 7, 1), Event(55, "app/c", b"3", 55, 1))
    assert (change_after.revision, change_after.resync) == (62, False)
    assert after(daemon) == [10, 60]
    assert daemon.asked("Range")[1]["revision"] == 60


def test_a_watch_can_begin_with_the_existing_keys(client: Client, daemon: FakeDaemon) -> None:
    daemon.answers["Range"] = keys(60, item("app", "1"))
    daemon.answers["Watch"] = Stream([change(61, event(61, "app", "2"))])
    with client.watch("app", current=True) as changes:
        first, second = next(changes), next(changes)
    assert (first.resync, first.events[0].text, second.events[0].text) == (True, "1", "2")


def test_a_watch_of_one_key_ignores_longer_keys_with_the_same_prefix(
    client: Client, daemon: FakeDaemon
) -> None:
    daemon.answers["Range"] = keys(60, item("app2", "1"), more=True)
    with client.watch("app", current=True) as changes:
        assert next(changes).events == ()


def test_a_watch_continues_after_a_timeout(client: Client, daemon: FakeDaemon) -> None:
    go_on = threading.Event()
    daemon.answers["Watch"] = Stream([change(11), go_on, change(12, event(12, "k"))])
    with client.watch("k", after=10, timeout=0.1) as changes:
        with pytest.raises(TimedOut, match="no change from"):
            next(changes)
        go_on.set()
        while True:
            with suppress(TimedOut):
                assert next(changes).revision == 12
                break
    assert len(daemon.asked("Watch")) == 1


def test_other_errors_reach_the_program(client: Client, daemon: FakeDaemon) -> None:
    daemon.answers["Watch"] = Error("io.raftd.KV.Refused", {"reason": "not yet"})
    with client.watch("k", after=1) as changes, pytest.raises(Refused, match="not yet"):
        next(changes)


NO_QUORUM = Error("io.raftd.KV.NoQuorum", {"reason": "no leader"})


def test_a_resync_starts_again_if_an_outage_outlasts_its_revision(client, daemon) -> None:
    pages = iter([keys(40, item("a"), more=True), NO_QUORUM, TRIMMED, keys(60, item("b"))])
    daemon.answers["Range"] = lambda _: next(pages)
    with client.watch("", prefix=True, current=True) as changes:
        assert [each.key for each in next(changes).events] == ["b"]


@pytest.mark.parametrize("answer", [Stream([]), NO_QUORUM], ids=["idle", "outage"])
def test_another_thread_can_end_a_watch(client, daemon, answer) -> None:
    daemon.answers["Watch"] = answer
    changes = client.watch("k", after=1, timeout=PATIENCE_S)
    with ThreadPoolExecutor() as threads:
        delivered = threads.submit(lambda: [*iter(lambda: next(changes, None), None)])
        wait_until(lambda: daemon.asked("Watch"), "the watch has started")
        changes.close()
        assert delivered.result() == []


@pytest.mark.system
def test_a_first_connection_is_not_retried(make_client, tmp_path) -> None:
    with make_client(tmp_path / "missing") as client:
        with pytest.raises(NoDaemon):
            next(client.watch("k"))
        with pytest.raises(NoDaemon):
            client.lock("k")


def test_a_watch_resumes_after_its_block_until_it_is_closed(client, daemon) -> None:
    daemon.answers["Watch"] = lambda call: Stream([change(n := call["after"] + 1, event(n, "k"))])
    changes = client.watch("k", after=1, timeout=PATIENCE_S)
    for revision in (2, 3):
        with changes:
            assert next(changes).revision == revision
    assert next(changes).revision == 4
    changes.close()
    with changes:
        assert list(changes) == []
    assert after(daemon) == [1, 2, 3]
