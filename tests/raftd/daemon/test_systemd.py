"""Which messages the service manager gets, and when the watchdog gets none."""

from __future__ import annotations

import random
import socket
from collections.abc import Iterator
from contextlib import closing, suppress
from itertools import pairwise
from pathlib import Path

import pytest
import trio
import trio.testing

from raftd.daemon.systemd import ServiceManager, status_line
from raftd.node.admin.reports import NodeReport, PeerReport


@pytest.fixture
def systemd(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[socket.socket]:
    """The socket on which systemd listens (NOTIFY_SOCKET)."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as receiver:
        receiver.bind(str(tmp_path / "notify"))
        receiver.setblocking(False)
        monkeypatch.setenv("NOTIFY_SOCKET", receiver.getsockname())
        yield receiver


@pytest.fixture
async def manager(systemd, scheduler):
    with closing(ServiceManager(scheduler)) as manager:
        yield manager


def told(systemd: socket.socket) -> list[str]:
    messages = []
    with suppress(BlockingIOError):
        while True:
            messages.append(systemd.recv(4096).decode())
    return messages


@pytest.mark.system
async def test_the_watchdog_is_fed_only_while_the_node_makes_progress(
    systemd: socket.socket,
    manager: ServiceManager,
    monkeypatch: pytest.MonkeyPatch,
    autojump_clock: trio.testing.MockClock,
) -> None:
    monkeypatch.setenv("WATCHDOG_USEC", "6000000")
    progress = True
    async with trio.open_nursery() as nursery:
        nursery.start_soon(manager.feed_watchdog, lambda: progress)
        await trio.sleep(1.1)
        assert told(systemd) == ["WATCHDOG=1"] * 5
        progress = False
        await trio.sleep(11)
        assert told(systemd) == []
        progress = True
        await trio.sleep(1)
        assert "WATCHDOG=1" in told(systemd)
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("seed", range(20))
async def test_the_watchdog_does_not_expire_in_a_short_pause(
    seed, scheduler, monkeypatch, autojump_clock
):
    feedings = []
    late_until = 0.0

    class Recorder(ServiceManager):
        def _notify(self, message):
            feedings.append(trio.current_time())

    monkeypatch.setenv("WATCHDOG_USEC", "6000000")
    monkeypatch.delenv("NOTIFY_SOCKET", raising=False)
    manager = Recorder(scheduler)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(manager.feed_watchdog, lambda: trio.current_time() >= late_until)
        await trio.sleep(random.Random(seed).uniform(1, 5))
        autojump_clock.jump(5.6)
        late_until = trio.current_time() + 0.01
        await trio.sleep(10)
        nursery.cancel_scope.cancel()
    times = [*feedings, trio.current_time()]
    assert max(later - earlier for earlier, later in pairwise(times)) < 6


@pytest.mark.system
@pytest.mark.parametrize("microseconds", ["", "0", "soon"])
async def test_without_a_watchdog_nothing_is_sent_to_systemd(
    systemd: socket.socket,
    manager: ServiceManager,
    monkeypatch: pytest.MonkeyPatch,
    microseconds: str,
) -> None:
    monkeypatch.setenv("WATCHDOG_USEC", microseconds)
    await manager.feed_watchdog(lambda: True)
    assert told(systemd) == []


@pytest.mark.system
async def test_the_status_line_is_sent_when_it_changes(
    systemd: socket.socket, manager: ServiceManager, autojump_clock: trio.testing.MockClock
) -> None:
    line = "follower"
    async with trio.open_nursery() as nursery:
        nursery.start_soon(manager.report_status, lambda: line)
        await trio.sleep(10.5)
        assert told(systemd) == ["STATUS=follower"]
        line = "leader"
        await trio.sleep(10)
        assert told(systemd) == ["STATUS=leader"]
        nursery.cancel_scope.cancel()


async def test_without_systemd_the_status_is_not_computed(
    scheduler, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("NOTIFY_SOCKET", raising=False)
    with closing(ServiceManager(scheduler)) as manager:
        await manager.report_status(lambda: pytest.fail("nobody reads it"))


@pytest.mark.system
async def test_stopping_asks_for_more_time(systemd: socket.socket, manager: ServiceManager) -> None:
    manager.stopping(20.0)
    (message,) = told(systemd)
    assert message.splitlines() == ["STOPPING=1", "STATUS=stopping", "EXTEND_TIMEOUT_USEC=30000000"]


@pytest.mark.system
async def test_a_reload_tells_systemd_when_it_began(
    systemd: socket.socket, manager: ServiceManager
) -> None:
    manager.reloading()
    manager.ready()
    first, second = told(systemd)
    assert first.startswith("RELOADING=1\nMONOTONIC_USEC=")
    assert second == "READY=1"


def report(role: str, **others: object) -> NodeReport:
    values: dict[str, object] = {
        "name": "node1",
        "version": "0.1.0",
        "role": role,
        "term": 5,
        "leader": "node2",
        "leader_since_ms": None,
        "first_index": 1,
        "last_index": 100,
        "commit_index": 100,
        "applied_index": 100,
        "snapshot_index": 0,
        "disk_used_bytes": 0,
        "uptime_ms": 0,
        "has_quorum": True,
    }
    return NodeReport(**(values | others))  # type: ignore[arg-type]


PEERS = (PeerReport("node2", 100, 5), PeerReport("node3", 97, 5))


@pytest.mark.parametrize(
    ("given", "line"),
    [
        (report("follower"), "follower in term 5, leader node2, up to date"),
        (
            report("follower", applied_index=88),
            "follower in term 5, leader node2, 12 entries to apply",
        ),
        (report("candidate", leader=None), "candidate in term 5, no leader"),
        (report("leader", peers=PEERS), "leader in term 5, node3 3 entries behind"),
        (
            report("leader", peers=(PeerReport("node2", 1, 5),), began_at=81),
            "leader in term 5, node2 20 entries behind",
        ),
        (
            report("leader", peers=(PeerReport("node2", 0, 5),)),
            "leader in term 5, lag of node2 unknown",
        ),
        (report("leader", peers=PEERS[:1]), "leader in term 5, all others up to date"),
        (report("leader"), "leader in term 5, no other members"),
        (
            report("leader", peers=PEERS[:1], has_quorum=False),
            "leader in term 5, all others up to date, no quorum",
        ),
        (
            report("follower", problem="disk full:\nno space"),
            "follower in term 5, leader node2, up to date; disk full: no space",
        ),
    ],
)
def test_the_status_line_has_role_term_leader_and_lag(given: NodeReport, line: str) -> None:
    assert status_line(given) == line


@pytest.mark.system
async def test_the_watchdog_is_fed_as_soon_as_a_stalled_systemd_reads(systemd, manager):
    for _ in range(2000):
        manager.ready()
    manager._notify("WATCHDOG=1")
    systemd.settimeout(30)  # the event loop does not run meanwhile
    assert set(iter(lambda: systemd.recv(99), b"WATCHDOG=1")) == {b"READY=1"}


@pytest.mark.system
async def test_a_stalled_systemd_gets_the_newest_messages_later(systemd, manager, autojump_clock):
    for _ in range(2000):
        manager.reloading()
        manager.ready()
    assert len(told(systemd)) < 4000
    await trio.sleep(1)
    assert [each.split()[0] for each in told(systemd)] == ["RELOADING=1", "READY=1"]
