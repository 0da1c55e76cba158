"""`raftctl kv watch`, with a real node."""

from __future__ import annotations

import base64
import json
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import pytest

from raftd.client.sync import Client
from tests.support.daemons.cluster import Cluster
from tests.support.daemons.commands import raftd
from tests.support.daemons.restoring import digest
from tests.support.waiting import wait_until

pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def socket() -> Iterator[Path]:
    with Cluster(1).start() as cluster:
        yield cluster.wait_for_leader().socket


@contextmanager
def watching(socket: Path, *arguments: str) -> Iterator[subprocess.Popen[str]]:
    command = [sys.executable, "-m", "raftctl", "--socket", str(socket), "kv", "watch", *arguments]
    buffered = os.environ | {"PYTHONUNBUFFERED": ""}
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=buffered) as run:
        try:
            yield run
        finally:
            run.kill()


def lines(run: subprocess.Popen[str], count: int) -> Sequence[str]:
    assert run.stdout is not None
    return [run.stdout.readline().rstrip("\n") for _ in range(count)]


def write(socket: Path) -> list[str]:
    """Returns the revisions of four changes, three of them of the key app/mode."""
    with Client(socket, timeout=20) as client:
        return [
            str(done.revision)
            for done in (
                client.put("app/mode", "blue"),
                client.put("other", "x"),
                client.put("app/mode", b"\xff"),
                client.delete("app/mode"),
            )
        ]


@pytest.mark.smoke
def test_each_change_is_a_line(socket: Path) -> None:
    first, _, second, third = write(socket)
    with watching(socket, "app/", "--from", first) as run:
        changes = [line.split("  ") for line in lines(run, 3)]
        run.send_signal(signal.SIGINT)
        assert run.wait(20) == 0, "Ctrl-C is the normal end"
    assert [(change[0], change[3], change[4]) for change in changes] == [
        (first, "new", "app/mode"),
        (second, "changed", "app/mode"),
        (third, "deleted", "app/mode"),
    ]


def test_a_key_with_a_zero_byte_does_not_end_the_watch(socket, capfd):
    with Client(socket, timeout=20) as client:
        first = client.put("zero/a\0b", "x").revision
        client.put("zero/$(c) d", "y")
    with watching(socket, "zero/", "--from", str(first), "--", "printenv", "RAFTD_KEY") as run:
        assert lines(run, 1) == ["zero/$(c) d"]
    assert f'skipped "zero/a\\x00b" of revision {first}' in capfd.readouterr().err


def test_json_has_an_object_for_each_change(socket: Path) -> None:
    _, other, second, _ = write(socket)
    with watching(socket, "app/mode", "--from", other, "-o", "json") as run:
        changed, deleted = map(json.loads, lines(run, 2))
    assert changed["revision"] == int(second)
    assert base64.b64decode(changed["value_base64"]) == b"\xff"
    assert (deleted["change"], "value" in deleted) == ("deleted", False)


def test_a_command_runs_for_each_change_and_its_failure_ends_the_watch(socket: Path) -> None:
    first, _, second, _ = write(socket)
    script = f'echo "$RAFTD_REVISION $RAFTD_CHANGE $(wc -c)"; test $RAFTD_REVISION != {second}'
    with watching(socket, "app/mode", "--from", first, "--", "sh", "-c", script) as run:
        assert lines(run, 2) == [f"{first} new 4", f"{second} changed 1"]
        assert run.wait(20) == 1


def test_no_change_is_missed_in_silence(capfd: pytest.CaptureFixture[str]) -> None:
    """After `raftd recover`, all old positions count as trimmed."""
    with Cluster(1).start() as cluster:
        node = cluster.wait_for_leader()
        first, *_ = write(node.socket)
        node.stop()
        raftd("recover", node.data, "--yes", digest(raftd("recover", node.data, status=64)))
        cluster.start()
        with watching(node.socket, "app/", "--from", first) as run:
            assert lines(run, 1)[0].endswith("  trimmed  app/")
        assert "raftctl: the history was trimmed" in capfd.readouterr().err
        with watching(node.socket, "other", "--from", first, "-o", "json") as run:
            assert [json.loads(line)["change"] for line in lines(run, 2)] == ["trimmed", "current"]
        command = "--from", first, "--", "printenv", "RAFTD_CHANGE"
        for key, change in (("app/mode", "trimmed"), ("other", "current")):
            with watching(node.socket, key, *command) as run:
                assert lines(run, 1) == [change]


def test_a_watch_notices_a_cluster_that_was_set_up_again(capfd) -> None:
    with Cluster(1).start() as cluster:
        node = cluster["node1"]
        _, other, _, last = write(node.socket)
        with watching(node.socket, "other", "--from", other) as run:
            assert lines(run, 1)[0].endswith("  new  other  x")
            node.stop()
            shutil.rmtree(node.data)
            cluster.start()
            assert lines(run, 1)[0].endswith("  trimmed  other")
            assert "raftctl: the node was restored or set up again" in capfd.readouterr().err
            with Client(node.socket, timeout=20) as client:
                client.put("other", "y")
            assert lines(run, 1)[0].endswith("  new  other  y")
        with watching(node.socket, "other", "--from", last):
            warning = f"waiting for entry {last}, but this node's log ends at"
            wait_until(lambda: warning in capfd.readouterr().err, "it warns")


def test_a_command_that_does_not_exist_ends_the_watch(socket: Path) -> None:
    first, *_ = write(socket)
    with watching(socket, "app/mode", "--from", first, "--", "no-such-command") as run:
        assert run.wait(20) == 2


def test_it_waits_for_its_node_and_reports_each_outage_once(capfd):
    def waits() -> int:
        return capfd.readouterr().err.count("raftctl: waiting for the node: no raftd at")

    with Cluster(1).start() as cluster:
        node = cluster["node1"]
        with watching(node.socket, "other", "--from", "1", "--timeout", "1") as run:
            for _ in range(2):
                cluster.start()
                revision = write(node.socket)[1]
                assert lines(run, 1)[0].split()[0] == revision
                assert not waits()
                node.stop()
                assert wait_until(waits, "it reports the outage") == 1
            run.send_signal(signal.SIGINT)
            assert run.wait(20) == 0
