"""The agent's real threads and processes keep working while one of their calls hangs."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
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
