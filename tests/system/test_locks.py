"""`raftctl lock` with real daemons that are killed, restarted and frozen."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import groupby
from pathlib import Path

import pytest

from raftd.client import Client
from raftd.ha.base.exit_codes import ExitCode
from tests.support.daemons.cluster import Cluster
from tests.support.daemons.node import Node
from tests.support.waiting import EXPIRY_PATIENCE_S, wait_until
from tests.system.background import raftctl, result
from tests.system.partitions import partitionable_cluster

WORK = """
import sys, time
with open(sys.argv[1], "a") as log:
    while True:
        print(sys.argv[2], file=log, flush=True)
        time.sleep(0.01)
"""


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with Cluster(3) as cluster:
        yield cluster.start()


@pytest.fixture
def hosts(cluster: Cluster) -> list[Node]:
    """Two followers and the leader."""
    leader = cluster.wait_for_leader()
    return [*cluster.others(leader), leader]


def works(log: Path, who: str) -> Callable[[], bool]:
    return lambda: log.exists() and f"{who}\n" in log.read_text()


def shifts(log: Path) -> list[str]:
    """Who has written the log, one after the other."""
    return [who for who, _ in groupby(log.read_text().split())]


@contextmanager
def worker(node: Node, log: Path, who: str) -> Iterator[subprocess.Popen[str]]:
    """Writes to the log while it has the lock."""
    run = raftctl(node, "lock", "log", "--", sys.executable, "-c", WORK, str(log), who)
    try:
        yield run
    finally:
        with run:
            run.kill()


def wait_for_two(node: Node) -> None:
    """One has the lock, and one waits."""

    def both() -> bool:
        code, out, _ = result(raftctl(node, "locks", "-o", "json"))
        return code == 0 and len(out.splitlines()) == 2

    wait_until(both, "somebody waits for the lock")


def test_the_command_has_a_token_and_its_status_is_passed_on(hosts: list[Node]) -> None:
    tokens = []
    for host in hosts:
        code, out, _ = result(raftctl(host, "lock", "a/b", "--", "sh", "-c", "env; exit 7"))
        assert code == 7
        (token,) = (line for line in out.splitlines() if line.startswith("RAFTD_LOCK_TOKEN="))
        tokens.append(int(token.partition("=")[2]))
    assert tokens == sorted(set(tokens))
    killed = raftctl(hosts[0], "lock", "a/b", "--", "sh", "-c", "kill -KILL $$")
    assert result(killed)[0] == 128 + signal.SIGKILL
    assert result(raftctl(hosts[0], "lock", "a/b", "--", "/"))[0] == ExitCode.CANNOT_RUN
    assert result(raftctl(hosts[0], "lock", "a/b", "--", "/none"))[0] == ExitCode.NO_COMMAND


def test_a_lock_with_max_admits_several_holders_that_agree_on_the_number(hosts: list[Node]) -> None:
    one, two, three = hosts
    lock = ("lock", "max", "--wait", "0")
    first = raftctl(one, *lock, "--max", "2", "--", "sh", "-c", "echo ready; exec sleep 600")
    assert first.stdout is not None
    assert first.stdout.readline() == "ready\n"
    write = f"{sys.executable} -m raftctl --socket {two.socket} kv put k v --held max"
    script = f"{write} $RAFTD_LOCK_TOKEN"
    assert result(raftctl(two, *lock, "--max", "2", "--", "sh", "-c", script))[0] == 0
    code, _, errors = result(raftctl(three, *lock, "--", "true"))
    assert code == ExitCode.LOCK_LOST
    assert "allow 2 holders of this lock, but this client allows 1: all must specify" in errors
    first.kill()
    first.communicate()
    wait_until(lambda: "no locks" in result(raftctl(three, "locks"))[1], "the first one has left")
    assert result(raftctl(three, "lock", "max", "--", "true"))[0] == 0


def test_a_killed_raftctl_takes_its_command_with_it(hosts: list[Node], tmp_path: Path) -> None:
    log = tmp_path / "log"
    one, two, _ = hosts
    with worker(one, log, "one") as first:
        wait_until(works(log, "one"), "the first one works")
        with worker(two, log, "two"):
            wait_for_two(one)
            first.kill()
            wait_until(works(log, "two"), "the second one works")
            assert shifts(log) == ["one", "two"]


def test_a_lock_is_held_until_the_last_process_that_inherited_it_has_exited(
    hosts: list[Node], tmp_path: Path
) -> None:
    pid = tmp_path / "pid"
    script = f"sleep 600 >/dev/null 2>&1 & echo $! >{pid}.new; mv {pid}.new {pid}; wait"
    first = raftctl(hosts[0], "lock", "inherited", "--", "sh", "-c", script)
    wait_until(pid.exists, "the command has started another process")
    first.kill()
    first.communicate()
    attempt = ("lock", "inherited", "--wait", "0", "--", "true")
    hosts[0].kill()
    hosts[0].start()
    hosts[0].wait_until_up()
    assert result(raftctl(hosts[1], *attempt))[0] == ExitCode.LOCK_TAKEN
    second = raftctl(hosts[1], "lock", "inherited", "--", "echo", "mine")
    os.kill(int(pid.read_text()), signal.SIGKILL)
    assert result(second)[:2] == (0, "mine\n")


def test_raftctl_waits_for_the_background_processes_of_its_command(
    hosts: list[Node], tmp_path: Path
) -> None:
    end = tmp_path / "end"
    script = f"(until [ -e {end} ]; do sleep 0.05; done; echo late) & exit 3"
    run = raftctl(hosts[0], "lock", "left", "--", "sh", "-c", script)
    assert run.stderr is not None
    try:
        assert "processes that it started still hold the lock" in run.stderr.readline()
        assert run.poll() is None
    finally:
        end.touch()
        code, out, _ = result(run)
    assert (code, out) == (3, "late\n")


def test_a_background_process_keeps_the_lock_after_raftctl_is_interrupted(
    hosts: list[Node],
) -> None:
    script = "sleep 600 >/dev/null 2>&1 & echo $!"
    run = raftctl(hosts[0], "lock", "left", "--", "sh", "-c", script)
    assert run.stdout is not None
    assert run.stderr is not None
    pid = int(run.stdout.readline())
    try:
        assert "still hold the lock" in run.stderr.readline()
        run.send_signal(signal.SIGINT)
        assert result(run)[0] == ExitCode.INTERRUPTED
        attempt = raftctl(hosts[1], "lock", "left", "--wait", "1s", "--", "true")
        assert result(attempt)[0] == ExitCode.LOCK_TAKEN
    finally:
        os.kill(pid, signal.SIGKILL)
        with run:
            run.kill()
    assert result(raftctl(hosts[1], "lock", "left", "--", "true"))[0] == 0


@pytest.mark.parametrize("how", ["freeze", "kill"])
def test_the_command_has_stopped_before_another_host_gets_the_lock(
    hosts: list[Node], tmp_path: Path, how: str
) -> None:
    log = tmp_path / "log"
    one, two, _ = hosts
    with worker(one, log, "one") as first:
        wait_until(works(log, "one"), "the first one works")
        with worker(two, log, "two"):
            wait_for_two(two)
            one.pause() if how == "freeze" else one.kill()
            code, _, errors = result(first)
            assert code == ExitCode.LOCK_LOST
            assert "was stopped: the lock was lost: raftd could not keep it alive" in errors
            assert shifts(log) == ["one"]
            wait_until(works(log, "two"), "the second one works", EXPIRY_PATIENCE_S)
            assert shifts(log) == ["one", "two"]
        if how == "freeze":
            one.resume()


def test_a_partitioned_host_stops_its_command_before_another_gets_the_lock(tmp_path: Path) -> None:
    log = tmp_path / "log"
    with partitionable_cluster() as (cluster, network):
        one, two = cluster.others(cluster.wait_for_leader())
        with worker(one, log, "one") as first:
            wait_until(works(log, "one"), "the first one works")
            with worker(two, log, "two"):
                wait_for_two(two)
                network.isolate(one.name)
                assert result(first)[0] == ExitCode.LOCK_LOST
                assert shifts(log) == ["one"]
                wait_until(works(log, "two"), "the second one works", EXPIRY_PATIENCE_S)
                assert shifts(log) == ["one", "two"]
        network.heal()


def test_elections_and_restarts_do_not_disturb_the_command(
    cluster: Cluster, hosts: list[Node], tmp_path: Path
) -> None:
    log = tmp_path / "log"
    one, two, _ = hosts
    with worker(one, log, "one") as first:
        wait_until(works(log, "one"), "it works")
        (before,) = json_of(two)
        for _ in range(20):
            # A transfer fails if a stall outlasts the election timeout.
            wait_until(lambda: result(raftctl(two, "leader", "transfer"))[0] == 0, "a transfer")
        for end in (one.stop, one.kill):
            end()
            one.start()
            cluster.wait_for_leader()
        attempt = ("lock", "log", "--wait", "17s", "--", "true")
        assert result(raftctl(two, *attempt))[0] == ExitCode.LOCK_TAKEN
        assert json_of(two)[0] == before
        # During an election, the waiter exits before its lease is revoked.
        wait_until(lambda: len(json_of(two)) == 1, "the waiter has left the queue")
        assert json_of(two) == [before]
        assert first.poll() is None
        held = ("kv", "put", "--held", "log", str(before["token"]), "guarded", "x")
        assert result(raftctl(one, *held))[0] == 0
    wait_until(lambda: json_of(two) == [], "the lock is free")
    assert result(raftctl(one, *held))[0] == ExitCode.COMPARE_FAILED


def json_of(node: Node) -> list[dict[str, object]]:
    code, out, errors = result(raftctl(node, "locks", "-o", "json"))
    assert code == 0, errors
    return [json.loads(line) for line in out.splitlines()]


def test_breaking_a_lock_stops_its_holder(hosts: list[Node], tmp_path: Path) -> None:
    log = tmp_path / "log"
    one, two, _ = hosts
    with worker(one, log, "one") as first:
        wait_until(works(log, "one"), "it works")
        (holder,) = json_of(two)
        token = str(holder["token"])
        assert result(raftctl(two, "locks", "check", "log", token))[0] == 0
        wrong = result(raftctl(two, "locks", "check", "log", "1"))
        assert wrong[0] == ExitCode.COMPARE_FAILED
        assert result(raftctl(two, "locks", "break", "log", "--reason", "too slow"))[0] == 0
        code, _, errors = result(first)
        assert code == ExitCode.LOCK_LOST
        assert "the lock was lost: too slow" in errors
    assert result(raftctl(two, "locks", "check", "log", token))[0] == ExitCode.NOT_FOUND
    with Client(one.socket) as client, client.lock("log", wait=0) as lock:
        assert lock.token > int(token)


def test_signals_are_passed_on(hosts: list[Node]) -> None:
    script = "trap 'echo got it; exit 5' TERM; echo ready; while :; do sleep 0.1; done"
    run = raftctl(hosts[0], "lock", "signals", "--", "sh", "-c", script)
    assert run.stdout is not None
    assert run.stdout.readline() == "ready\n"
    run.terminate()
    assert result(run)[:2] == (5, "got it\n")
