"""`raftctl lock` on three hosts, while commands are killed and hosts fail.

Each command writes the time into a log on its host, again and again. All hosts have the same
CLOCK_BOOTTIME, so the logs show whether two commands have ever worked at the same time.
"""

from __future__ import annotations

import itertools
import json
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest

from raftd.ha.base.exit_codes import ExitCode
from tests.hosts.package.hosts import Hosts
from tests.support.waiting import wait_until

WORK = """
import os, signal, sys, time
signal.signal(signal.SIGTERM, signal.SIG_IGN)
with open(sys.argv[1], "a") as log:
    while True:
        now = time.clock_gettime(time.CLOCK_BOOTTIME)
        print(now, os.environ["RAFTD_LOCK_TOKEN"], file=log, flush=True)
        time.sleep(0.005)
"""
"""Only SIGKILL ends it."""
_NUMBERS = itertools.count(1)


class Shift(NamedTuple):
    """The first and the last time that a command has written, and its token."""

    began: float
    ended: float
    token: int
    node: str


class Work:
    """Commands that have the lock `name`, or wait for it, at most one on each host."""

    def __init__(self, hosts: Hosts, name: str) -> None:
        self._hosts = hosts
        self.name = name
        self._log = f"/{name}.log"

    def start(self, *nodes: str) -> None:
        """They get the lock in this order."""
        lock = ("raftctl", "lock", self.name, "--", "python3", "/work.py", self._log)
        for node in nodes:
            machine = self._hosts[node]
            machine.run("systemd-run", "--quiet", "--unit=work", *lock)
            machine.until(f"raftctl locks | grep '^{self.name} .*@{node} '")

    def wait_for(self, node: str) -> Shift:
        """Wait until this one works."""
        return wait_until(lambda: self._shift(node), f"{node} has the lock")

    def shifts(self) -> list[Shift]:
        """Of all hosts, in order. No two may overlap."""
        shifts = sorted(filter(None, map(self._shift, self._hosts)))
        for one, next_one in itertools.pairwise(shifts):
            assert one.ended < next_one.began, "two have worked at the same time"
            assert one.token < next_one.token
        return shifts

    def _shift(self, node: str) -> Shift | None:
        log = self._hosts[node].disk / self._log.lstrip("/")
        lines = log.read_text().splitlines()[:-1] if log.exists() else []
        if not lines:
            return None
        (began, token), (ended, last_token) = lines[0].split(), lines[-1].split()
        assert token == last_token
        return Shift(float(began), float(ended), int(token), node)

    def kill_command(self, node: str) -> None:
        raftctl = self._hosts[node].show("work", "MainPID")
        self._hosts[node].sh(f"kill -KILL $(cat /proc/{raftctl}/task/*/children)")

    def end(self) -> None:
        for machine in self._hosts.values():
            machine.run("systemctl", "kill", "--signal=KILL", "work", check=False)
            machine.until("! systemctl is-active work")
            machine.run("systemctl", "reset-failed", "work", check=False)


@pytest.fixture(scope="module")
def hosts(
    installed: Path, shared: Path, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Hosts]:
    with Hosts.boot(installed, shared, tmp_path_factory.mktemp("hosts")) as hosts:
        hosts.form_cluster("--trust-network")
        for machine in hosts.values():
            machine.write("/work.py", WORK)
        yield hosts


@pytest.fixture
def work(hosts: Hosts) -> Iterator[Work]:
    work = Work(hosts, f"lock{next(_NUMBERS)}")
    yield work
    work.end()


def term_of(hosts: Hosts) -> int:
    return int(json.loads(hosts["node3"].until("raftctl -o json leader"))["term"])


def test_the_next_host_gets_the_lock_when_the_command_is_killed(work: Work) -> None:
    work.start("node1", "node2", "node3")
    work.wait_for("node1")
    work.kill_command("node1")
    work.wait_for("node2")
    work.kill_command("node2")
    work.wait_for("node3")
    assert [shift.node for shift in work.shifts()] == ["node1", "node2", "node3"]


@pytest.mark.parametrize("elections", [10, pytest.param(100, marks=pytest.mark.long)])
def test_elections_and_restarts_disturb_neither_the_holder_nor_the_waiter(
    hosts: Hosts, work: Work, elections: int
) -> None:
    work.start("node1", "node2")
    before = work.wait_for("node1")
    term = term_of(hosts)
    for _ in range(elections):
        hosts["node3"].until("raftctl leader transfer")  # refused if it takes over a second
    wait_until(lambda: term_of(hosts) >= term + elections, "node3 knows the last term")
    for node, machine in hosts.items():
        machine.run("systemctl", "restart", f"raftd@{node}")
        machine.until("raftctl leader")
    now = time.clock_gettime(time.CLOCK_BOOTTIME)
    wait_until(lambda: work.shifts()[0].ended > now, "the command still works")
    (shift,) = work.shifts()
    assert shift.token == before.token
    work.kill_command("node1")
    work.wait_for("node2")
    assert [shift.node for shift in work.shifts()] == ["node1", "node2"]


def test_a_frozen_raftctl_cannot_stop_its_command_but_the_store_refuses_its_token(
    hosts: Hosts, work: Work
) -> None:
    work.start("node1", "node2")
    token = str(work.wait_for("node1").token)
    put = ("raftctl", "--timeout=60", "kv", "put", "--held", work.name, token, "guarded")
    hosts["node1"].run(*put, "1")
    hosts["node1"].run("systemctl", "kill", "--kill-who=main", "--signal=STOP", "work")
    hosts.cut("node1")
    second = work.wait_for("node2")
    hosts.heal("node1")
    hosts["node1"].until("raftctl kv get guarded")
    late = hosts["node1"].run(*put, "2", check=False)
    assert late.returncode == ExitCode.COMPARE_FAILED, late.stderr
    assert hosts["node2"].until("raftctl kv get guarded") == "1"
    assert work.wait_for("node1").ended > second.began, "nobody could stop the first command"
    hosts["node1"].run("systemctl", "kill", "--kill-who=main", "--signal=CONT", "work")
    hosts["node1"].until("systemctl is-failed work")
    assert hosts["node1"].show("work", "ExecMainStatus") == str(int(ExitCode.LOCK_LOST))


def fail(hosts: Hosts, node: str, fault: str) -> None:
    """If raftd is frozen or killed, nobody starts it again."""
    match fault:
        case "cut":
            hosts.cut(node)
        case "freeze":
            hosts[node].run("systemctl", "service-watchdogs", "no")
            hosts[node].run("systemctl", "kill", "--signal=STOP", f"raftd@{node}")
        case "kill":
            hosts[node].run("mkdir", "/run/systemd/system/raftd@.service.d")
            hosts[node].write(
                "/run/systemd/system/raftd@.service.d/no-restart.conf", "[Service]\nRestart=no\n"
            )
            hosts[node].run("systemctl", "daemon-reload")
            hosts[node].run("systemctl", "kill", "--signal=KILL", f"raftd@{node}")
        case "power":
            hosts.power_off(node)


@pytest.mark.long
@pytest.mark.parametrize("fault", ["cut", "freeze", "kill", "power"])
@pytest.mark.parametrize("leads", [True, False])
def test_the_command_has_stopped_before_another_host_gets_the_lock(
    hosts: Hosts, work: Work, fault: str, leads: bool
) -> None:
    leader = hosts.leader()
    (one, two, *_) = sorted(hosts, key=lambda node: (node == leader) != leads)
    work.start(one, two)
    work.wait_for(one)
    fail(hosts, one, fault)
    try:
        work.wait_for(two)
        assert [shift.node for shift in work.shifts()] == [one, two]
    finally:
        hosts.power_off(one)
        hosts.power_on(one)
