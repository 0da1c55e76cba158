"""When there is too much to do, clients take turns: none waits for everything that others sent."""

from __future__ import annotations

import socket
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import pytest
import trio
import trio.lowlevel
from trio.testing import wait_all_tasks_blocked

from raftd.api.base.poller import Poller
from raftd.reports import LogEntry
from raftd.scheduler.scheduler import Scheduler, Timer
from raftd.scheduler.turns import Owner, Turns
from tests.raftd.varlink.clients import (
    READ_LOG,
    RawClient,
    call_bytes,
    connect,
    error_name,
    put,
    serving,
)
from tests.raftd.varlink.fake_node import FakeNode

MANY, CALLS = 200, 60


class Waiting:
    def __init__(self, owner: Owner, name: str) -> None:
        self.owner = owner
        self.name = name


def test_users_take_turns_and_so_do_their_processes_and_connections() -> None:
    turns: Turns[Waiting] = Turns()
    for uid, pid, name in [(1, 1, "a"), (1, 1, "b"), (1, 1, "c"), (1, 2, "d"), (2, 3, "e")]:
        turns.add(Waiting(Owner(uid, pid), name))
    order = ""
    while turns:
        thing = turns.next()
        order += thing.name
        if thing.name in "ae" and len(order) < 6:
            turns.add(thing)
    assert order == "aedebeca"


@pytest.mark.system
@pytest.mark.parametrize("other", [Owner(1, 2), Owner(2, 2)])
async def test_one_process_does_not_keep_another_waiting(
    path: Path, node: FakeNode, other: Owner
) -> None:
    owners = iter([Owner(1, 1)] * MANY + [other])
    async with serving(path, node, owner_of=lambda _: next(owners)):
        clients = [await connect(path) for _ in range(MANY + 1)]
        await wait_all_tasks_blocked()
        for client in clients[:-1]:
            send_now(client, put() * CALLS)
        send_now(clients[-1], put("b0b0"))
        assert error_name(await clients[-1].receive()) is None
        assert len(node.proposals) < MANY * CALLS / 10


class LogReader(FakeNode):
    """Counts the pages that are read."""

    reads = 0

    async def log_entries(self, first: int | None, count: int) -> list[LogEntry]:
        self.reads += 1
        return await super().log_entries(first, count)


@pytest.mark.system
async def test_pages_of_the_log_do_not_keep_others_waiting(path: Path) -> None:
    node = LogReader()
    node.append()
    owners = iter([Owner(1, 1)] * MANY + [Owner(1, 2)])
    async with serving(path, node, owner_of=lambda _: next(owners)):
        clients = [await connect(path) for _ in range(MANY + 1)]
        await wait_all_tasks_blocked()
        for client in clients[:-1]:
            send_now(client, call_bytes(READ_LOG))
        await trio.lowlevel.checkpoint()
        send_now(clients[-1], put())
        assert error_name(await clients[-1].receive()) is None
        assert node.reads < MANY / 5


def count(monkeypatch: pytest.MonkeyPatch, name: str) -> list[str]:
    """Returns a list that gets one item for each call of this method of `Poller`."""
    calls: list[str] = []
    method = getattr(Poller, name)

    def counted(*arguments: object) -> None:
        calls.append(name)
        method(*arguments)

    monkeypatch.setattr(Poller, name, counted)
    return calls


@pytest.mark.system
async def test_a_connection_costs_nothing_while_it_waits_for_its_turn(
    path: Path, node: FakeNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise, the cost would grow with the square of the number of connections."""
    node.append()
    reports = count(monkeypatch, "_has_input")
    async with serving(path, node):
        clients = [await connect(path) for _ in range(2 * MANY)]
        await wait_all_tasks_blocked()
        for client in clients[:MANY]:
            send_now(client, call_bytes(READ_LOG))
        while len(reports) < MANY:
            await trio.lowlevel.checkpoint()
        for client in clients[MANY:]:
            send_now(client, put())
        for client in clients:
            assert error_name(await client.receive()) is None
        assert len(reports) < 5 * MANY


async def test_who_waits_for_a_turn_is_not_checked_before() -> None:
    """When thousands leave at once, the regular check must not end all their streams together."""
    calls: list[Callable[[], object]] = []

    class Later(Scheduler):
        """Makes no call by itself."""

        def soon(self, call: Callable[[], object]) -> None:
            calls.append(call)

        def at(self, time: float, call: Callable[[], object]) -> Timer:
            calls.append(call)
            return Timer(call)

    class Client(Waiting):
        checks = turns = 0

        def take_turn(self) -> int:
            self.turns += 1
            return 1

        def pause(self) -> None:
            pass

        def check(self, now: float) -> bool:
            self.checks += 1
            return True

    poller = Poller(Later())
    client = Client(Owner(1, 1), "a")
    poller.check_regularly(client)
    poller.wait_turn(client)
    check, give_turns = calls
    check()
    assert (client.checks, client.turns) == (0, 0)
    give_turns()
    check()
    assert (client.checks, client.turns) == (1, 1)


@pytest.mark.system
async def test_many_small_replies_of_streams_share_a_turn(
    path: Path, node: FakeNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with serving(path, node):
        clients = [await connect(path) for _ in range(MANY)]
        for client in clients:
            await client.send(call_bytes(READ_LOG, {"first": 1, "follow": True}, more=True))
        await wait_all_tasks_blocked()
        turns = count(monkeypatch, "_run_more_turns")
        node.append()
        for client in clients:
            assert error_name(await client.receive()) is None
        await wait_all_tasks_blocked()
        assert len(turns) < MANY / 10


def send_now(client: RawClient, data: bytes) -> None:
    """Send without giving the server a turn."""
    with socket.socket(fileno=client.stream.socket.dup().detach()) as sock:
        assert sock.send(data) == len(data)


@pytest.mark.system
async def test_many_new_connections_of_one_process_do_not_keep_another_waiting(
    path: Path, node: FakeNode
) -> None:
    """Starting a connection takes long."""
    owners = iter([Owner(1, 1)] * MANY + [Owner(2, 2)])
    async with serving(path, node, owner_of=lambda _: next(owners)):
        with ExitStack() as hasty:
            for _ in range(MANY):
                hasty.enter_context(connect_now(path)).send(put())
            client = await connect(path)
            send_now(client, put("b0b0"))
            assert error_name(await client.receive()) is None
            assert len(node.proposals) < MANY / 2


def connect_now(path: Path) -> socket.socket:
    sock = socket.socket(socket.AF_UNIX)
    sock.setblocking(False)
    sock.connect(str(path))
    return sock
