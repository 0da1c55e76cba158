"""`raftctl lock` stops its command whatever else hangs."""

import os
import shlex
import shutil
import signal
import subprocess
import sys
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from raftd.ha.base.exit_codes import ExitCode
from tests.support import syscalls
from tests.support.daemons.cluster import Cluster
from tests.support.paths import REPOSITORY
from tests.support.processes import locked_kib
from tests.support.waiting import wait_until
from tests.system.background import raftctl, result

pytestmark = pytest.mark.xdist_group("lock_deadline")
PROGRAM = """
import os, signal, sys, time
from raftctl.cli import main
from raftctl.commands.store import lock, lock_child
from tests.support import late_imports
late_imports.report_from(lock, "_acquire")
{}
sys.exit(main())
"""
HUNG_PROC = """
listdir = os.listdir
os.listdir = lambda path: time.sleep(600) if path == "/proc/1/fd" else listdir(path)
"""
HUNG_EXEC = """
signal.signal(signal.SIGTERM, signal.SIG_IGN)
os.execvpe = lambda *_: print("hangs", flush=True) or time.sleep(600)
lock_child._Guard._stop = lambda *_: None  # the ordinary SIGKILL would come too late
"""
LATE_FORK = """
def late(held, *more):
    print("hangs", flush=True)
    while held.remaining:
        time.sleep(0.01)
    return lock_child.run_locked(held, *more)
lock.run_locked = late
"""


@pytest.fixture(scope="module")
def node():
    with Cluster(1) as cluster:
        yield cluster.start()["node1"]


@contextmanager
def holder(node, fault, script, wrapper=()):
    words = ["--timeout", "20", "--socket", node.socket, "lock", "a", "--", "sh", "-c", script]
    command = [*wrapper, sys.executable, "-c", PROGRAM.format(fault), *words]
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with subprocess.Popen(command, cwd=REPOSITORY, text=True, process_group=0, **pipes) as run:
        try:
            yield run
        finally:
            with suppress(ProcessLookupError):
                os.killpg(run.pid, signal.SIGKILL)


def break_lock(node):
    assert result(raftctl(node, "locks", "break", "a", "--reason", "test"))[0] == 0


@pytest.mark.skipif(not shutil.which("strace"), reason="there is no strace")
def test_the_thread_that_kills_the_command_cannot_block(node, tmp_path):
    script = "trap '' TERM; sleep 600 & echo $PPID $$; wait"
    with holder(node, HUNG_PROC, script, syscalls.strace(tmp_path / "calls")) as run:
        parent, command = run.stdout.readline().split()
        wait_until(lambda: locked_kib(parent), "raftctl locks its memory")
        node.stop()
        node.start()
        node.wait_until_up()
        break_lock(node)
        message = "raftctl: sh was stopped: the lock was lost: test\n"
        code, _, errors = result(run)
    assert code == ExitCode.LOCK_LOST
    assert errors == message
    threads = [each.read_text() for each in tmp_path.glob("calls.*")]
    (guard,) = [each for each in threads if f"kill({command}, SIGKILL)" in each]
    assert "connect(" in guard
    # A thread that hands over the GIL waits without a timeout.
    calls = [each for each in guard.splitlines() if not each.startswith("futex(")]
    assert syscalls.blocking(calls, [node.socket]) == []


@pytest.mark.parametrize(
    "fault, words", [(HUNG_EXEC, "stopped"), (LATE_FORK, "not started")], ids=["exec", "fork"]
)
def test_a_delayed_command_never_runs_without_the_lock(node, fault, words):
    with holder(node, fault, "echo runs") as run:
        assert run.stdout.readline() == "hangs\n"
        break_lock(node)
        message = f"raftctl: sh was {words}: the lock was lost: test\n"
        assert result(run) == (ExitCode.LOCK_LOST, "", message)


def detached(script):
    """Return a shell command that starts `script` as a daemon without inherited descriptors."""
    start = "import subprocess, sys; subprocess.Popen(sys.argv[1], shell=True, start_new_session=1)"
    return shlex.join([sys.executable, "-c", start, f"exec >/dev/null 2>&1; {script}"])


def test_a_lost_lock_stops_all_descendants_before_raftctl_exits(node, tmp_path):
    pid, log = tmp_path / "pid", tmp_path / "log"
    daemon = f"trap 'echo TERM >>{log}' TERM; echo $$ >{pid}; while :; do sleep 0.05; done"
    with holder(node, "", f"{detached(daemon)}; exec sleep 600") as run:
        wait_until(lambda: pid.exists() and pid.read_text(), "the daemon runs")
        break_lock(node)
        assert result(run)[0] == ExitCode.LOCK_LOST
    assert not Path(f"/proc/{int(pid.read_text())}").exists()
    assert log.read_text() == "TERM\n"


def test_a_normal_exit_leaves_daemons_alone_and_orphans_are_reaped(node, tmp_path):
    stopped, stays = tmp_path / "stopped", tmp_path / "stays"
    script = (
        f"{detached(f'echo $$ >{stays}; exec sleep 600')}; {detached(f'echo $$ >{stopped}')};"
        f" until test -s {stays} -a -s {stopped}; do :; done;"
        f" while kill -0 $(cat {stopped}) 2>/dev/null; do :; done; exit 3"
    )
    with holder(node, "", script) as run:
        assert result(run) == (3, "", "")
    os.kill(int(stays.read_text()), signal.SIGKILL)


def test_a_lost_lock_spares_the_children_that_raftctl_has_inherited(node):
    fault = "import subprocess; print(subprocess.Popen(['sleep', '600'], stdout=-3, stderr=-3).pid)"
    with holder(node, f"{fault}; sys.stdout.flush()", "echo runs; exec sleep 600") as run:
        inherited, _ = int(run.stdout.readline()), run.stdout.readline()
        break_lock(node)
        assert result(run)[0] == ExitCode.LOCK_LOST
        os.kill(inherited, signal.SIGKILL)
