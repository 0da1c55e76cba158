"""`raftctl lock` runs its command only while it has the lock. tests/system has real processes."""

from signal import SIGKILL, SIGTERM

import pytest

from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from tests.raftctl.store.locked_host import COMMAND, INIT, PATH, RAFTCTL, Host, Process


@pytest.fixture
def host(monkeypatch):
    return Host(monkeypatch)


def at(seconds):
    """The guard acts in steps of 0.1 s."""
    return pytest.approx(seconds + 0.1, abs=0.11)


def assert_lost(failure, words):
    assert failure.code == ExitCode.LOCK_LOST
    assert words in str(failure)


@pytest.mark.parametrize("seconds", [0.2, 3])
def test_a_normal_exit_returns_the_status_and_leaves_daemons_alone(host, capsys, seconds):
    host.command.exits_at = seconds
    daemon = Process(COMMAND, has_lock=False)
    host.children = {12: daemon, 13: Process(RAFTCTL, exits_at=0.1)}
    host.lock.lost_at = seconds + 0.1
    assert host.run() == 7
    assert host.ended_at == at(seconds)
    assert not daemon.signals
    assert [*host.by_pid] == [RAFTCTL, COMMAND, 12], "only the command remains as a zombie"
    assert host.has_locked_memory == (seconds > 0.5)
    assert not (host.threads_left or host.is_subreaper or host.on_sigchld)
    assert not capsys.readouterr().err


@pytest.mark.parametrize("seconds", [1.5, 9])
def test_raftctl_waits_for_each_process_that_has_inherited_the_lock(host, capsys, seconds):
    host.command.exits_at = 1
    host.children = {12: Process(COMMAND, exits_at=seconds)}
    assert host.run() == 7
    assert host.ended_at == at(seconds)
    assert ("still hold the lock" in capsys.readouterr().err) == (seconds > 2)


def test_a_lock_that_is_already_lost_starts_nothing(host):
    host.lock.lost_at = 0
    assert_lost(host.run(), "job was not started: the lock was lost: it was broken")
    assert not (host.has_started or host.command.signals)


def test_a_command_that_has_not_started_yet_is_killed_immediately(host):
    host.start_s = 3
    host.command.obeys_sigterm = False
    host.lock.lost_at = 1
    assert_lost(host.run(), "job was stopped")
    assert not host.has_started


def test_a_command_that_cannot_run_ends_the_guard(host):
    host.start_failure = Failure("cannot run job", ExitCode.NO_COMMAND)
    assert host.run() is host.start_failure
    assert not host.threads_left


@pytest.mark.parametrize(
    "expires_at, killed_at", [(100, 24), (25, 24), (22, 21)], ids=["broken", "silent", "frozen"]
)
def test_a_lost_lock_causes_sigterm_and_then_sigkill_before_the_expiry(host, expires_at, killed_at):
    host.command.obeys_sigterm = False
    host.lock.lost_at = 20
    host.lock.expires_at = expires_at
    assert_lost(host.run(), "job was stopped: the lock was lost: it was broken")
    assert host.command.signals == {SIGTERM: 20, SIGKILL: at(killed_at)}
    assert not host.threads_left


def test_a_lost_lock_stops_all_descendants_before_raftctl_exits(host, capsys):
    inheritor = Process(COMMAND, obeys_sigterm=False, exits_at=2.5)
    daemon = Process(12, obeys_sigterm=False, has_lock=False)
    host.children = {12: inheritor, 13: daemon}
    host.lock.lost_at = 1
    assert_lost(host.run(), "job was stopped")
    assert host.command.signals == inheritor.signals == {SIGTERM: 1}
    assert daemon.signals == {SIGTERM: 1, SIGKILL: at(5)}
    assert host.ended_at >= 5
    assert not capsys.readouterr().err


def test_a_lock_that_is_lost_after_the_command_has_exited_stops_the_rest(host):
    host.command.exits_at = 1
    host.children = {12: Process(COMMAND)}
    host.lock.lost_at = 4
    assert_lost(host.run(), "job was stopped")
    assert host.ended_at == at(4)


@pytest.mark.parametrize("has_spare_threads", [True, False])
def test_among_other_processes_only_those_with_the_lock_are_stopped(host, has_spare_threads):
    host.has_spare_threads = has_spare_threads
    bystanders = {
        2: Process(INIT, has_lock=False),  # raftd
        3: Process(INIT, path="/run/other.lock"),
        4: Process(RAFTCTL, has_lock=False),  # `tee`, from a redirection of the shell
    }
    inheritor = Process(INIT, obeys_sigterm=False, path=f"{PATH} (deleted)")
    host.by_pid |= bystanders | {5: inheritor}
    host.lock.lost_at = 1
    assert_lost(host.run(), "job was stopped")
    assert inheritor.signals == {SIGTERM: 1, SIGKILL: at(5)}
    assert not any(process.signals for process in (*bystanders.values(), host.by_pid[RAFTCTL]))


def test_a_process_whose_files_hang_delays_no_signal_and_occupies_one_thread(host):
    inheritor = Process(INIT, obeys_sigterm=False)
    host.by_pid |= {2: Process(INIT, has_lock=False, hangs=True), 3: inheritor}
    host.command.obeys_sigterm = False
    host.lock.lost_at = 1
    assert_lost(host.run(), "job was stopped")
    assert host.command.signals == {SIGTERM: 1, SIGKILL: at(5)}
    assert inheritor.signals == {SIGTERM: at(1), SIGKILL: at(5)}
    assert host.threads_left == 1


@pytest.mark.parametrize("fails_at", [1, 2.5])
def test_an_error_in_the_guard_stops_a_command_that_still_runs(host, fails_at):
    host.command.exits_at = 2.2
    host.lock.lost_at = fails_at
    host.lock.error = OSError("bad file descriptor")
    result = host.run()
    if fails_at < 2.2:
        assert_lost(result, "internal error")
        assert host.command.signals == {SIGTERM: 1}
        assert host.thread_errors == [host.lock.error]
    else:
        assert (result, host.thread_errors) == (7, [])


@pytest.mark.parametrize("program", ["sudo", "/usr/bin/doas"])
def test_lock_refuses_a_command_that_it_could_not_stop(raftctl, monkeypatch, program):
    monkeypatch.setattr("os.geteuid", lambda: 1000)
    result = raftctl("lock", "backup", "--", program, "--version")
    assert result.code == ExitCode.USAGE
    assert "Run `sudo raftctl lock` instead" in " ".join(result.err.split())
