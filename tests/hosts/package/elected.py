"""An elected service, app.service, that records when it runs, and helpers for its tests."""

from __future__ import annotations

from itertools import pairwise

from tests.hosts.package.hosts import Hosts
from tests.hosts.package.machine import Machine

ELECT = "raftd-elect@app"
APP = """
[Service]
ExecStart=/bin/sh -c 'while read now rest </proc/uptime; do \
echo $INVOCATION_ID $now >>/var/lib/app; sleep 0.05; done'
[Install]
WantedBy=multi-user.target
"""
"""It writes down when it runs, on CLOCK_BOOTTIME, which is the same on all these hosts."""
STUBBORN = "[Service]\nKillSignal=SIGWINCH\nTimeoutStopSec=20\n"


RUNS = "' runs '"
"""The state in a line of `raftctl units`."""


def install(host: Machine) -> None:
    host.write("/etc/systemd/system/app.service", APP)
    host.run("systemctl", "daemon-reload")


def install_local_database(host: Machine, name: str) -> None:
    """Install a service that keeps /var/lib/NAME/rows open, and counts its starts."""
    command = f"echo >>/var/{name}-starts; exec sleep infinity 3<>/var/lib/{name}/rows"
    unit = f"[Service]\nExecStart=sh -c '{command}'\n"
    host.write(f"/etc/systemd/system/{name}.service", unit)
    host.sh(f"mkdir /var/lib/{name}; echo {host.name} >/var/lib/{name}/rows")
    host.sh("systemctl daemon-reload")


def enable(hosts: Hosts) -> None:
    """The first host runs the unit then, and the others wait, in their order."""
    for host in hosts.values():
        install(host)
        host.run("systemctl", "enable", "--now", ELECT)
        status = "^running here since|^node1 (has|runs)"
        host.until(f"systemctl show {ELECT} -P StatusText | grep -E '{status}'")


def moves_from(node: str, asked: Machine) -> str:
    """Wait until another node than this one runs the unit, and return it."""
    line = asked.until(f"raftctl units | grep {RUNS} | grep -v ' {node}  runs '")
    return line.split()[1]


def wait_for_work(host: Machine) -> None:
    """Wait until this run of the unit has written a line, so that `turns` counts it."""
    host.until('grep -q "^$(systemctl show app -P InvocationID) " /var/lib/app')


def turns(hosts: Hosts) -> list[str]:
    """Who has run the unit, in this order. Never two at a time."""
    runs: dict[tuple[str, str], list[float]] = {}
    for node, host in hosts.items():
        for line in host.sh("cat /var/lib/app || true").splitlines():
            run, _, now = line.partition(" ")
            runs.setdefault((node, run), []).append(float(now))
    found = sorted((times[0], times[-1], node) for (node, _), times in runs.items())
    for (_, end, node), (start, _, following) in pairwise(found):
        assert end < start, f"{node} ran it until {end}, and {following} from {start} on"
    return [node for _, _, node in found]


def drop_in(host: Machine, text: str) -> None:
    """Write the drop-in test.conf of app.service, and make systemd load it."""
    host.run("mkdir", "-p", "/etc/systemd/system/app.service.d")
    host.write("/etc/systemd/system/app.service.d/test.conf", text)
    host.run("systemctl", "daemon-reload")
