"""A `ContainedCommand` leaves no process behind, and its output takes little memory."""

import fcntl

import pytest

from raftd.ha.local.contained import ContainedCommand
from raftd.ha.local.probes import probe
from raftd.ha.local.settings import preflight_check
from tests.support.waiting import wait_until

pytestmark = pytest.mark.system


def start(script):
    return ContainedCommand(probe(preflight_check(script)))


def is_locked(path):
    with path.open("a") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
    return False


@pytest.mark.parametrize(
    ("script", "status", "output"),
    [
        ("echo out; echo err >&2", 0, "out\nerr\n"),
        ("exit 3", 3, ""),
        ("kill -TERM $$", 143, ""),
    ],
)
def test_the_status_and_the_output_are_those_of_the_script(script, status, output):
    command = start(script)
    wait_until(command.has_exited, "the command exits")
    assert (command.close(), command.status) == (output, status)


@pytest.mark.parametrize("exits", [True, False])
def test_a_daemon_does_not_outlive_the_command(tmp_path, exits):
    lock, go = tmp_path / "lock", tmp_path / "go"
    daemon = f"setsid -f flock {lock} sleep 300"
    command = start(f"{daemon}; echo started; until test -e {go}; do sleep 0.05; done")
    wait_until(lambda: is_locked(lock), "the daemon runs")
    if exits:
        go.touch()
        wait_until(command.has_exited, "the command exits")
    command.close()
    wait_until(lambda: not is_locked(lock), "the daemon is gone")


def test_endless_output_is_discarded():
    command = start("head -c 200M /dev/zero")
    wait_until(command.has_exited, "the command exits")
    assert (command.status, len(command.close()) < 2 << 20) == (0, True)


def test_a_command_can_wait_for_the_end_of_its_daemon(tmp_path):
    pid = tmp_path / "pid"
    daemon = f"(sleep 300 & echo $! >{pid})"
    command = start(f"{daemon}; kill $(cat {pid}); while kill -0 $(cat {pid}); do :; done; exit 3")
    wait_until(command.has_exited, "the daemon is reaped")
    command.close()
    assert command.status == 3
