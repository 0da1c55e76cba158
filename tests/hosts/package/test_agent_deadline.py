"""Nothing delays the agent at the lease's deadline, and a service that it kills stays down."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

import pytest

from tests.support import syscalls

AGENT, ADDRESS = "raftd-elect@devices", "raftd-address@192.0.2.10-24.service"
SERVICE = "[Service]\nExecStart=/opt/app\n"
"""systemd escapes the control group of devices.service."""
APP = """#!/bin/sh
trap "" TERM
(sleep 7771 &)
systemd-run --quiet --scope sleep 7772 &
cd /opt
exec openssl s_server -quiet -www -accept 127.0.0.1:8443 -cert cert -key key
"""
TUNNEL = """[Unit]
PartOf=devices.service
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/bin/true
ExecStop=/bin/sleep 3
"""
SETTINGS = 'ttl = 6\n[check]\nhttp = "https://127.0.0.1:8443/"\nverify = false\ntimeout = 20\n'
LOCKS = (
    "for f in $(find /etc/raftd /run/raftd* -readable -type d,f); do flock -sn $f sleep 99 & done"
)
WORKERS = "grep -saq '^sleep.777' /proc/[0-9]*/cmdline"
RESTARTING = """[Service]
ExecStart=/bin/sh -c 'echo started >>/run/starts; exec sleep infinity'
Restart=always
"""
SLOW_TO_STOP = """trap 'touch /run/stopping' TERM
while :; do date +%s%3N >>/run/writes; sleep 0.1; done
"""
SLOW_SYSTEMCTL = """#!/bin/sh
while test -e /run/slow && grep -q raftd-elect /proc/self/cgroup; do sleep 0.2; done
exec /bin/systemctl "$@"
"""


def test_the_agents_main_thread_never_blocks_and_no_module_is_loaded_late(host, tmp_path):
    for name, text in (("devices", SERVICE), ("tunnel", TUNNEL)):
        host.write(f"/etc/systemd/system/{name}.service", text)
    host.write("/opt/app", APP)
    host.sh("mkdir -p /etc/raftd/units; chmod +x /opt/app")
    host.write("/etc/raftd/units/devices.toml", SETTINGS)
    host.sh("cd /opt; openssl req -x509 -newkey ed25519 -nodes -subj /CN=a -keyout key -out cert")
    for words in (
        "link add v0 up type veth peer v1",
        "link set v1 up",
        "a add 192.0.2.1/24 dev v0",
    ):
        host.in_network("ip", *words.split())
    host.sh(f"systemctl start {AGENT}")
    host.write("/opt/locks", f"{LOCKS}; wait")
    host.sh("systemd-run -p User=nobody sh /opt/locks")
    group = f"{host.process_directory()}/root/sys/fs/cgroup{host.show(AGENT, 'ControlGroup')}"
    pid = Path(group, "cgroup.procs").read_text().split()[0]

    with subprocess.Popen([*syscalls.strace(tmp_path / "calls"), "-p", pid]) as tracer:
        try:
            _exercise(host)
        finally:
            tracer.terminate()

    main = (tmp_path / f"calls.{pid}").read_text()
    assert "_devices.service/cgroup.kill" in main
    assert syscalls.blocking(main.splitlines()) == []
    everything = "".join(each.read_text() for each in tmp_path.glob("calls.*"))
    for moved in ("/opt/app", "devices.service.hold", "devices.service.set.new", "/environ"):
        assert moved in everything
    assert re.findall(r'"/usr/lib/(?:python|raftd/raft)[^"]*', everything) == []


def _exercise(host):
    """Grow the set, start it, hold it, damage its settings, and let its lease expire."""
    grown = f"[Unit]\nWants=tunnel.service {ADDRESS}\n{SERVICE}"
    host.write("/etc/systemd/system/devices.service", grown)
    host.sh("systemctl daemon-reload")
    host.until(f"test -d /run/systemd/generator/{ADDRESS}.d")
    host.sh("systemctl start raftd@node1")
    host.until("raftctl units | grep ' runs '")
    # The replica daemon needs the control group exactly as systemd reports it.
    host.sh("systemctl daemon-reload")
    host.until("grep /_devices.service /etc/raftd/elected/devices.service.set")
    host.sh("raftctl units hold devices; raftctl units resume devices")
    host.write("/etc/raftd/units/devices.toml", "[check]\nhttp = “http://a:Example4711@b/\n")
    assert "Example4711" not in host.until("raftctl doctor | grep -A3 'not valid TOML'")
    host.sh(WORKERS)
    host.sh("systemctl kill --signal=STOP raftd@node1; rm /etc/raftd/node1.toml")
    host.until(f"! {WORKERS}")
    host.until("! systemctl is-active tunnel | grep -v inactive")
    assert "192.0.2.10" not in host.in_network("ip", "address")


@pytest.mark.long
def test_systemd_does_not_restart_a_service_that_was_killed_at_the_deadline(host):
    """The agent's systemctl is slow, so systemd sees a crash before it gets the request to stop."""
    unit = r"app@a\x2db.service"
    host.write("/etc/systemd/system/app@.service", RESTARTING)
    host.write("/usr/local/bin/systemctl", SLOW_SYSTEMCTL)
    host.sh("chmod +x /usr/local/bin/systemctl")
    host.run("systemctl", "start", "raftd@node1", f"raftd-elect@{unit}")
    host.until("raftctl units | grep ' runs '")
    host.run("systemctl", "kill", "--signal=KILL", unit)
    host.until("test $(wc -l </run/starts) = 2")
    assert host.show(unit, "NRestarts") == "1", "Restart= works while the host has the lock"

    host.sh("touch /run/slow; systemctl stop raftd@node1")
    host.until(f"systemctl is-active '{unit}' | grep -Ex 'inactive|failed'")
    assert host.sh("wc -l </run/starts") == "2"
    host.run("systemctl", "restart", unit)  # is skipped without an error
    assert host.sh("wc -l </run/starts") == "2"

    host.sh("rm /run/slow; systemctl start raftd@node1")
    host.until("test $(wc -l </run/starts) = 3")


@pytest.mark.long
def test_a_slow_service_never_overlaps_if_the_agent_freezes_before_the_kill(three_hosts):
    first, second, _ = three_hosts.values()
    for host in (first, second):
        host.write("/opt/work", SLOW_TO_STOP)
        host.write("/etc/systemd/system/app.service", "[Service]\nExecStart=/bin/sh /opt/work\n")
        host.sh("systemctl enable --now raftd-elect@app")
        host.until(f"raftctl units show app | grep -E '{host.name}: (runs|waits)'")
    agent = first.show("raftd-elect@app", "MainPID")
    three_hosts.cut("node1")
    # The agent would kill the service 4 seconds after it has asked the service to stop.
    first.sh(f"until test -e /run/stopping; do sleep 0.05; done; sleep 2.5; kill -STOP {agent}")
    second.until("test -s /run/writes")
    first.until("! systemctl is-active app | grep -E '^(de)?activ'")
    assert int(first.sh("tail -1 /run/writes")) < int(second.sh("head -1 /run/writes"))
