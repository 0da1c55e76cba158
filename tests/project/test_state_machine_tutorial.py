"""Runs the programs of docs/tutorials/state-machine.md on three real nodes."""

from __future__ import annotations

import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from raftd.client import Client, Trimmed
from tests.project.manual import blocks
from tests.support.daemons.cluster import Cluster
from tests.support.daemons.node import Node
from tests.support.paths import REPOSITORY
from tests.support.waiting import PATIENCE_S, wait_until

pytestmark = pytest.mark.system

SUBMIT, REPLICA = blocks(REPOSITORY / "docs/tutorials/state-machine.md", "python")
LOSE_EVERY_OTHER_REPLY = """
import itertools, time
from raftd.client import Client, OutcomeUnknown
attempts = itertools.count()
def put(*arguments, original=Client.put):
    original(*arguments)
    if next(attempts) % 2 == 0:
        raise OutcomeUnknown("the reply was lost")
Client.put = put
time.sleep = lambda seconds: None
"""
"""Precedes SUBMIT, which then stores each command twice."""


class Replica:
    """A process that runs REPLICA beside one node."""

    def __init__(self, node: Node, output: Path, processes: ExitStack) -> None:
        self._output = output
        with output.open("w") as file:
            self.process = subprocess.Popen(
                [sys.executable, "-c", REPLICA], env=environment(node), stdout=file
            )
        processes.enter_context(self.process)
        processes.callback(self.process.kill)

    @property
    def lines(self) -> list[str]:
        lines = self._output.read_text().splitlines()
        return [line for line in lines if not line.startswith("checkpoint postponed")]

    def expect(self, lines: list[str]) -> None:
        wait_until(lambda: len(self.lines) >= len(lines), f"the replica prints {lines}")
        assert self.lines == lines


def environment(node: Node) -> dict[str, str]:
    return {"RAFTD_SOCKET": str(node.socket), "PYTHONPATH": str(REPOSITORY)}


def submit(node: Node, prologue: str = "") -> None:
    command = [sys.executable, "-c", prologue + SUBMIT]
    subprocess.run(command, env=environment(node), check=True, timeout=PATIENCE_S)


def trim_history(node: Node) -> None:
    """Overwrite a large value until the node has trimmed all earlier changes."""
    with Client(node.socket, timeout=PATIENCE_S) as client:
        revision = client.put("filler", "").revision
        for _ in range(14):
            client.put("filler", bytes(500_000))

        def is_trimmed() -> bool:
            try:
                client.get("filler", revision=revision)
            except Trimmed:
                return True
            return False

        wait_until(is_trimmed, "the history is trimmed")


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with Cluster(3, limits={"segment_bytes": 4 << 20, "history_bytes": 1 << 20}).start() as cluster:
        yield cluster


def test_the_replicas_agree_after_restarts_trimming_and_a_rebuild(cluster, tmp_path) -> None:
    node1, node2, node3 = cluster
    start = "starting from balance 0"
    first = ["+100 balance 100", "-70 balance 30", "-70 rejected"]
    second = ["+100 balance 130", "-70 balance 60", "-70 rejected"]
    third = ["+100 balance 160", "-70 balance 90", "-70 balance 20"]
    steady, killed, frozen = (
        Replica(node, tmp_path / node.name, cluster.belongings) for node in cluster
    )
    for replica in (steady, killed, frozen):
        replica.expect([start])
    submit(node1)
    for replica in (steady, killed, frozen):
        replica.expect([start, *first])

    killed.process.kill()
    frozen.process.send_signal(signal.SIGSTOP)
    for node in (node1, node3):
        node.kill()
    cluster.start()
    submit(node2)
    submit(node3, LOSE_EVERY_OTHER_REPLY)
    everything = [start, *first, *second, *third]
    steady.expect(everything)

    # Twelve keys were written, so the newest checkpoint lacks only both copies of the last command.
    with Client(node1.socket, timeout=PATIENCE_S) as client:
        wait_until(lambda: len([*client.range("bank/commands/")]) <= 2, "a checkpoint is saved")
    resumed = ["starting from balance 90", "-70 balance 20"]
    trim_history(node3)
    frozen.process.send_signal(signal.SIGCONT)
    frozen.expect([start, *first, *resumed])
    restarted = Replica(node2, tmp_path / "restarted", cluster.belongings)
    restarted.expect(resumed)

    cluster.kill_all()
    for node in cluster:
        shutil.rmtree(node.data)
    cluster.start()
    steady.expect([*everything, start])
    restarted.expect([*resumed, start])
    submit(node1)
    steady.expect([*everything, start, *first])
    restarted.expect([*resumed, start, *first])


def test_a_slow_replica_does_not_overwrite_a_newer_checkpoint(tmp_path) -> None:
    with Cluster(1).start() as cluster, Client(cluster["node1"].socket) as client:
        node = cluster["node1"]
        slow = Replica(node, tmp_path / "slow", cluster.belongings)
        slow.expect(["starting from balance 0"])
        submit(node)
        wait_until(lambda: len(slow.lines) == 4, "it follows the stream")
        slow.process.send_signal(signal.SIGSTOP)
        for _ in range(3):
            submit(node)
        quick = Replica(node, tmp_path / "quick", cluster.belongings)
        wait_until(lambda: len(quick.lines) == 13, "it applies twelve commands")
        slow.process.send_signal(signal.SIGCONT)
        slow.expect(quick.lines)
        assert client.get("bank/checkpoint").version == 2
