"""`SHAPES`: the sets that are elected. `install` puts them into a system that has not booted."""

from __future__ import annotations

import subprocess
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from tests.package.hosts import CLIENT

PACKAGES = ("mariadb-server", "iproute2")
UNITS = "/etc/systemd/system"
TICK_PORT = 9000
WATCHDOG = "standin"
KEEPER = f"raftd-fence@{WATCHDOG}"
_WAIT_FOR_READER = f"[Service]\nExecStartPre=sh -c ': >/dev/{WATCHDOG}'\n"
"""The keeper cannot open the FIFO before the observer has. This blocks until then."""


class Shape(NamedTuple):
    """One set, and the signs by which the observer knows it."""

    name: str
    unit: str
    """The elected one."""
    service: str
    """The one that answers clients."""
    files: dict[str, str]
    port: int = 0
    """0 if the set calls the client, at TICK_PORT."""
    addresses: tuple[str, ...] = ()
    """Clients need all of them. Without any, they try each host."""
    settings: str = ""
    mount: str = ""
    socket: str = ""
    """A file that exists while the socket unit listens."""
    only_addresses_move: bool = False

    @property
    def agent(self) -> str:
        return f"raftd-elect@{self.unit.removesuffix('.service')}.service"

    @property
    def has_check(self) -> bool:
        return "[check]" in self.settings

    @property
    def is_fenced(self) -> bool:
        return "fence = true" in self.settings

    @property
    def program(self) -> str:
        return "/usr/sbin/mariadbd" if self.name == "mariadb" else f"/usr/local/bin/{self.name}"

    @property
    def drop_in(self) -> str | None:
        """The file that adds the address to the set."""
        return next((path for path in self.files if path.endswith("/address.conf")), None)


def _server(name: str, port: int, page: str = "/etc/debian_version") -> str:
    return f"[Service]\nType=notify\nExecStart=/usr/local/bin/{name} {port} {page}\n"


def _needs(how: str, *addresses: str) -> str:
    units = " ".join(f"raftd-address@{each}-24.service" for each in addresses)
    return f"[Unit]\n{how}={units}\nAfter={units}\n"


def _with_mount(name: str, port: int, address: str, settings: str) -> Shape:
    where = f"/srv/{name}"
    server = _server(name, port, f"{where}/page")
    files = {
        f"{UNITS}/{name}.service": f"[Unit]\nRequiresMountsFor={where}\n{server}",
        f"{UNITS}/{name}.service.d/address.conf": _needs("Wants", address),
        f"{UNITS}/srv-{name}.mount": f"[Mount]\nWhat=/disk\nWhere={where}\nOptions=bind\n",
        "/disk/page": "rows\n",
    }
    unit = f"{name}.service"
    return Shape(name, unit, unit, files, port, (address,), settings, mount=where)


_PLAIN = Shape(
    "plain",
    "plain.service",
    "plain.service",
    # It ignores the request to stop, so it must be killed.
    {f"{UNITS}/plain.service": f"{_server('plain', 8001)}KillSignal=SIGWINCH\nTimeoutStopSec=8\n"},
    port=8001,
)
_MARIADB = Shape(
    "mariadb",
    "mariadb.service",
    "mariadb.service",
    {
        f"{UNITS}/mariadb.service.d/address.conf": _needs("BindsTo", "192.0.2.10"),
        "/etc/mysql/mariadb.conf.d/90-test.cnf": (
            "[mysqld]\nbind-address = 192.0.2.10\nskip-name-resolve\nlog-warnings = 1\n"
            "innodb-buffer-pool-size = 16M\ninnodb-use-native-aio = 0\n"
        ),
    },
    port=3306,
    addresses=("192.0.2.10",),
    settings='[check]\ncommand = "mariadb-admin ping"\n',
)
_SOCKET = Shape(
    "socket",
    "socket.target",
    "socket.service",
    {
        f"{UNITS}/socket.target": "[Unit]\nWants=socket.socket\n",
        f"{UNITS}/socket.service": f"[Unit]\nPartOf=socket.target\n{_server('socket', 0)}",
        f"{UNITS}/socket.socket": (
            "[Unit]\nPartOf=socket.target\n[Socket]\nListenStream=0.0.0.0:8002\n"
            "ListenStream=/run/listens\nRemoveOnStop=yes\n"
        ),
    },
    port=8002,
    socket="/run/listens",
)
_MOUNT = _with_mount("mount", 8003, "192.0.2.11", '[check]\nhttp = "http://127.0.0.1:8003/"\n')
_FENCED = _with_mount("fenced", 8005, "192.0.2.14", "fence = true\n")
_ADDRESSES = Shape(
    "addresses",
    "addresses.target",
    "balancer.service",
    {
        f"{UNITS}/addresses.target": _needs("Wants", "192.0.2.12", "192.0.2.13"),
        f"{UNITS}/balancer.service": (
            f"{_server('addresses', 8004)}[Install]\nWantedBy=multi-user.target\n"
        ),
    },
    port=8004,
    addresses=("192.0.2.12", "192.0.2.13"),
    settings='[check]\nhttp = "http://127.0.0.1:8004/"\n',
    only_addresses_move=True,
)
_TIMER = Shape(
    "timer",
    "timer.target",
    "tick.service",
    {
        f"{UNITS}/timer.target": "[Unit]\nWants=tick.timer\n",
        f"{UNITS}/tick.timer": (
            "[Unit]\nPartOf=timer.target\n"
            "[Timer]\nOnActiveSec=100ms\nOnUnitInactiveSec=500ms\nAccuracySec=1ms\n"
        ),
        f"{UNITS}/tick.service": "[Service]\nExecStart=/usr/local/bin/timer\n",
        # It runs most of the time, so the runs of two hosts would overlap.
        "/usr/local/bin/timer": f"#!/bin/bash\necho >/dev/udp/{CLIENT}/{TICK_PORT}\nexec sleep 2\n",
    },
)
SHAPES = {
    each.name: each for each in (_PLAIN, _MARIADB, _SOCKET, _MOUNT, _FENCED, _ADDRESSES, _TIMER)
}


def install(tree: Path, shapes: Iterable[Shape]) -> None:
    def write(path: str, text: str) -> None:
        file = tree / path.lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        file.chmod(0o755 if text.startswith("#!") else 0o644)

    def systemctl(*words: str) -> None:
        subprocess.run(["chroot", tree, "systemctl", *words], check=True, capture_output=True)

    server = f"#!/usr/bin/python3 -IS\n{Path(__file__).with_name('serve.py').read_text()}"
    systemctl("disable", "mariadb")
    for shape in shapes:
        if shape is not _MARIADB:
            write(shape.program, server)
        for path, text in shape.files.items():
            write(path, text)
        if shape.settings:
            write(f"/etc/raftd/units/{shape.unit.removesuffix('.service')}.toml", shape.settings)
        if shape.is_fenced:
            write("/etc/tmpfiles.d/watchdog.conf", f"p /dev/{WATCHDOG} 0600\n")
            write(f"{UNITS}/{KEEPER}.service.d/reader.conf", _WAIT_FOR_READER)
        if shape.only_addresses_move:
            systemctl("enable", shape.service)
