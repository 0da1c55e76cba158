"""The agent's real threads and processes, while a call hangs."""

from __future__ import annotations

import os
import random
import signal
import socket
import subprocess
import sys
import threading

import pytest

from raftd.ha.base.log import Log
from raftd.ha.base.notifier import Notifier
from raftd.ha.local.host import Host
from raftd.ha.systemd.processes import Groups


@pytest.mark.system
def test_a_blocked_log_keeps_the_order_and_counts_what_it_drops():
    reader, writer = os.pipe()
    log = Log(writer)
    log.write("x" * 2_000_000)
    for number in range(1000):
        log.write(str(number))
    with os.fdopen(reader) as lines:
        assert [next(lines) for _ in range(200)][1:] == [f"{each}\n" for each in range(199)]
        assert log.join(60)
        log.write("last")
        assert "dropped 801 messages" in next(lines)
        assert next(lines) == "last\n"
    os.close(writer)


@pytest.mark.system
def test_the_newest_notification_arrives_after_a_stall_without_a_further_call(monkeypatch):
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind("")
        systemd.settimeout(30)
        monkeypatch.setenv("NOTIFY_SOCKET", f"@{systemd.getsockname()[1:].decode()}")
        notifier = Notifier()
        for number in range(2000):
            notifier.send(str(number))
        assert notifier.backlog == 2
        received = list(iter(lambda: int(systemd.recv(9)), 1999))
        assert received == sorted(received)


@pytest.mark.system
def test_a_service_is_killed_although_its_environment_cannot_be_read(monkeypatch):
    hang, mask = threading.Event(), signal.pthread_sigmask(signal.SIG_BLOCK, ())
    monkeypatch.setattr("raftd.ha.local.host.stop_commands", lambda *_, **__: hang.wait())
    monkeypatch.setattr(Groups, "can_see", lambda *_: True)
    host = Host()
    signal.pthread_sigmask(signal.SIG_SETMASK, mask)
    service, stop_command = (subprocess.Popen(["sleep", "30"]) for _ in range(2))
    host.processes = lambda _: [service.pid, stop_command.pid]
    host.kill_except_stop_commands("a.service", "/none", [service.pid], 0.01, was_empty=False)
    stop_command.terminate()
    hang.set()
    assert (service.wait(), stop_command.wait()) == (-signal.SIGKILL, -signal.SIGTERM)


@pytest.mark.parametrize("seed", range(8))
def test_a_control_group_is_found_however_systemd_escapes_it(tmp_path, seed):
    chance, groups, names = random.Random(seed), Groups(), ["io.slice", "io-a.slice", "cpu.service"]
    groups._top, groups._root = str(tmp_path), chance.choice(("", "/container"))
    path = tmp_path.joinpath(groups._root[1:], *(chance.choice(("", "_")) + n for n in names))
    group = "/".join([chance.choice(("", groups._root)), *names])
    assert not groups.may_be_populated(group)
    path.mkdir(parents=True)
    assert groups.may_be_populated(group), "it cannot be read"
    (path / "cgroup.procs").write_text("7\n")
    groups.kill(group)
    assert (groups.processes(group), (path / "cgroup.kill").read_text()) == ([7], "1")


LOCKING = """
from raftd.memory_lock import lock_memory
warning, ballast = lock_memory(), b"x" * (32 << 20)
print(warning, open("/proc/self/smaps").read(), sep="\\n")
"""


@pytest.mark.system
@pytest.mark.skipif(os.geteuid() != 0, reason="needs CAP_IPC_LOCK")
@pytest.mark.parametrize("is_permitted", [True, False])
def test_all_code_is_locked_where_permitted_and_no_allocation_fails_elsewhere(is_permitted):
    limited = ["prlimit", "--memlock=65536", "unshare", "--map-root-user"] * (not is_permitted)
    output = subprocess.check_output([*limited, sys.executable, "-c", LOCKING], text=True)
    assert output.startswith("cannot lock memory") != is_permitted
    code = [each.partition("VmFlags:") for each in output.split(" r-xp ")[1:]]
    code = [(text.split(), rest.split("\n")[0].split()) for text, _, rest in code if " /" in text]
    is_whole = [w[w.index("Size:") + 1] == w[w.index("Rss:") + 1] and "lo" in f for w, f in code]
    assert all(is_whole) == is_permitted
