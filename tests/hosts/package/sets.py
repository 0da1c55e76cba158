"""Installs and elects sets on a host with a single node."""

from __future__ import annotations

SLEEPS = "[Service]\nExecStart=sleep infinity\n"
ADDRESS = r"raftd-address@192.0.2.10-24-br\x2dlan.service"


def install(host, units):
    """Write the unit files in `units`, which maps names to texts, and start node1."""
    for name, text in units.items():
        host.write(f"/etc/systemd/system/{name}", text)
    host.sh("systemctl daemon-reload; systemctl start raftd@node1")


def active(host, *units):
    """Return those of the units that are active."""
    states = host.run("systemctl", "is-active", *units, check=False).stdout.split()
    return [unit for unit, state in zip(units, states, strict=True) if state == "active"]


def elect(host, units, name="app.service"):
    """Install the units, enable the agent of `name`, and wait until its set runs."""
    install(host, units)
    host.sh(f"systemctl enable --now raftd-elect@{name}")
    host.until(f"raftctl units | grep '{name} *node1  runs'")
