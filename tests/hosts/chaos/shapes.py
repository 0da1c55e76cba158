"""`SHAPES`: the sets that are elected. `install` puts them into a system that has not booted."""

from __future__ import annotations

import os
import subprocess
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from tests.hosts.chaos.network import PREFIX
from tests.hosts.package import debian, faults
from tests.hosts.package.hosts import CLIENT

_PACKAGES = ("mariadb-server", "iproute2", "needrestart", "docker.io", "busybox-static")
UNITS = "/etc/systemd/system"
BLOCK = "/usr/local/sbin/block"
NOTIFIED = "/run/notified"
"""The `notify` command of each set appends a line to this file."""
TICK_PORT = 9000
WATCHDOG = "standin"
KEEPER = f"raftd-fence@{WATCHDOG}"
_PACKAGED_PROGRAMS = {"mariadb": "/usr/sbin/mariadbd", "container": "/usr/bin/docker"}
_SHARED_DISK = "/dev/shared"
_INSTALL = "[Install]\nWantedBy=multi-user.target\n"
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
    slice: str = ""
    """The slice of its container, below machine.slice."""
    setup: str = ""
    """A script that each host runs once, before the agents start."""
    accepted: str = ""
    """A risk that the administrator accepts in the set's record."""
    has_local_data: bool = False
    """It must never leave its first host."""
    has_shared_disk: bool = False
    """Its mount is on a block device without fencing, so its last host must release the disk."""

    def __hash__(self) -> int:
        return hash(self.name)

    @property
    def agent(self) -> str:
        return f"raftd-elect@{self.unit.removesuffix('.service')}.service"

    @property
    def has_check(self) -> bool:
        return "[check]" in self.settings

    @property
    def is_bare_address(self) -> bool:
        """Whether raftd knows nothing about the service that answers at the address."""
        return self.only_addresses_move and not self.has_check

    @property
    def waits_for_its_host(self) -> bool:
        """Whether the set stays down if its host fails."""
        return self.has_local_data or self.has_shared_disk

    @property
    def is_fenced(self) -> bool:
        return "fence = true" in self.settings

    @property
    def uses_client_network(self) -> bool:
        return any(each.startswith(PREFIX) for each in self.addresses)

    @property
    def always_restarts(self) -> bool:
        return "Restart=always" in self.files.get(f"{UNITS}/{self.service}", "")

    @property
    def can_be_enabled(self) -> bool:
        return self.name == "mariadb" or _INSTALL in self.files.get(f"{UNITS}/{self.unit}", "")

    @property
    def program(self) -> str:
        return _PACKAGED_PROGRAMS.get(self.name, f"/usr/local/bin/{self.name}")

    @property
    def drop_in(self) -> str | None:
        """The file that adds the address to the set."""
        return next((path for path in self.files if path.endswith("/address.conf")), None)


def serving(name: str, port: int, page: str = "/etc/debian_version") -> str:
    return f"[Service]\nType=notify\nExecStart=/usr/local/bin/{name} {port} {page}\n"


def _needs(how: str, *addresses: str) -> str:
    units = " ".join(f"raftd-address@{each}-24.service" for each in addresses)
    return f"[Unit]\n{how}={units}\nAfter={units}\n"


def _with_mount(name: str, port: int, address: str, settings: str) -> Shape:
    where = f"/srv/{name}"
    server = serving(name, port, f"{where}/page")
    files = {
        f"{UNITS}/{name}.service": f"[Unit]\nRequiresMountsFor={where}\n{server}{_INSTALL}",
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
    {f"{UNITS}/plain.service": f"{serving('plain', 8001)}KillSignal=SIGWINCH\nTimeoutStopSec=8\n"},
    port=8001,
)
_RESTARTING = Shape(
    "restarting",
    "restarting.service",
    "restarting.service",
    # With this pause, systemd never reaches its start limit, so the unit never counts as failed.
    {
        f"{UNITS}/restarting.service": (
            f"{serving('restarting', 8006)}Restart=always\nRestartSec=3\n{_INSTALL}"
        )
    },
    port=8006,
)
_MARIADB = Shape(
    "mariadb",
    "mariadb.service",
    "mariadb.service",
    {
        f"{UNITS}/mariadb.service.d/address.conf": _needs("BindsTo", f"{PREFIX}10"),
        "/etc/mysql/mariadb.conf.d/90-test.cnf": (
            f"[mysqld]\nbind-address = {PREFIX}10\nskip-name-resolve\nlog-warnings = 1\n"
            "innodb-buffer-pool-size = 16M\ninnodb-use-native-aio = 0\n"
        ),
    },
    port=3306,
    addresses=(f"{PREFIX}10",),
    settings='[check]\ncommand = "mariadb-admin ping"\n',
    accepted="local-data",  # Each host has its own database.
)
_SOCKET = Shape(
    "socket",
    "socket.target",
    "socket.service",
    {
        f"{UNITS}/socket.target": "[Unit]\nWants=socket.socket\n",
        f"{UNITS}/socket.service": f"[Unit]\nPartOf=socket.target\n{serving('socket', 0)}",
        f"{UNITS}/socket.socket": (
            "[Unit]\nPartOf=socket.target\n[Socket]\nListenStream=0.0.0.0:8002\n"
            "ListenStream=/run/listens\nRemoveOnStop=yes\n"
        ),
    },
    port=8002,
    socket="/run/listens",
)
_MOUNT = _with_mount("mount", 8003, f"{PREFIX}11", '[check]\nhttp = "http://127.0.0.1:8003/"\n')
_FENCED = _with_mount("fenced", 8005, "192.0.2.14", "fence = true\n")
_SHARED = Shape(
    "shared",
    "shared.service",
    "shared.service",
    {
        f"{UNITS}/shared.service": (
            f"[Unit]\nRequiresMountsFor=/srv/shared\n{serving('shared', 8009, '/srv/shared/page')}"
        ),
        f"{UNITS}/srv-shared.mount": f"[Mount]\nWhat={_SHARED_DISK}\nWhere=/srv/shared\n",
    },
    port=8009,
    mount="/srv/shared",
    has_shared_disk=True,
)
_PINNED = Shape(
    "pinned",
    "pinned.service",
    "pinned.service",
    # Like Redis, it reveals its data by its working directory.
    {
        f"{UNITS}/pinned.service": (
            f"{serving('pinned', 8010)}User=daemon\n"
            "StateDirectory=pinned\nWorkingDirectory=/var/lib/pinned\n"
        )
    },
    port=8010,
    has_local_data=True,
)
_ADDRESSES = Shape(
    "addresses",
    "addresses.target",
    "balancer.service",
    {
        f"{UNITS}/addresses.target": _needs("Wants", "192.0.2.12", f"{PREFIX}13"),
        f"{UNITS}/balancer.service": f"{serving('addresses', 8004)}{_INSTALL}",
    },
    port=8004,
    addresses=("192.0.2.12", f"{PREFIX}13"),
    settings='[check]\nhttp = "http://127.0.0.1:8004/"\n',
    only_addresses_move=True,
)
_VIP = Shape(
    "vip",
    "raftd-address@192.0.2.15-24.service",
    "vip.service",
    {f"{UNITS}/vip.service": f"{serving('vip', 8008)}{_INSTALL}"},
    port=8008,
    addresses=("192.0.2.15",),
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
_CONTAINER = Shape(
    "container",
    "container.service",
    "container.service",
    {
        f"{UNITS}/machine-web.slice": "[Unit]\nPartOf=container.service\n",
        # As process 1 of the container, the server ignores SIGTERM.
        f"{UNITS}/container.service": (
            "[Unit]\nRequires=docker.service\nWants=machine-web.slice\n"
            "After=docker.service machine-web.slice\n"
            "[Service]\nExecStartPre=-/usr/bin/docker rm --force web\n"
            "ExecStart=/usr/bin/docker run --rm --name web --cgroup-parent=machine-web.slice"
            " --network host web /busybox httpd -f -p 8007\n"
            "ExecStop=-/usr/bin/docker stop web\nExecStopPost=-/usr/bin/docker stop web\n"
            "TimeoutStopSec=15\n"
        ),
        # While dockerd is frozen, systemd would otherwise wait 90 s for the container.
        f"{UNITS}/docker-.scope.d/stop.conf": "[Scope]\nTimeoutStopSec=10\n",
        "/etc/docker/daemon.json": '{"storage-driver": "vfs", "iptables": false, "bridge": "none"}',
    },
    port=8007,
    slice="machine-web.slice",
    setup="systemctl enable --now docker; tar -C /bin -c busybox | docker import - web",
)
_ALL = (
    _PLAIN,
    _RESTARTING,
    _MARIADB,
    _SOCKET,
    _MOUNT,
    _FENCED,
    _ADDRESSES,
    _TIMER,
    _CONTAINER,
    _VIP,
    _SHARED,
    _PINNED,
)
SHAPES = {each.name: each for each in _ALL}


def with_options(shape: Shape) -> Shape:
    """Add the optional settings for notifications and health checks."""
    settings = f"notify = 'echo $RAFTD_EVENT $RAFTD_UNIT $RAFTD_NODE >>{NOTIFIED}'\n"
    settings += f"notify_timeout = 120\n{shape.settings}"  # longer than a trouble
    if shape.has_check and shape.only_addresses_move:
        settings += "required = false\nsuccesses = 2\n"
    return shape._replace(settings=settings)


def system(suite: str) -> Path:
    """Return a Debian system with the packages that the sets and actions need."""
    client = () if suite == "bookworm" else ("docker-cli",)
    return debian.system(suite, *_PACKAGES, *client)


@contextmanager
def shared_disk(tree: Path) -> Iterator[None]:
    """Give all hosts that boot from `tree` the same block device, with a file system."""
    with tempfile.TemporaryDirectory(dir="/var/tmp", prefix="raftd-disk-") as directory:
        files = Path(directory, "files")
        files.mkdir()
        (files / "page").write_text("rows\n")
        image = Path(directory, "image")
        mkfs = ["mkfs.ext4", "-q", "-d", files, image, "16M"]
        subprocess.run(mkfs, check=True, capture_output=True)
        with faults.loop_device(image) as device:
            number = device.stat().st_rdev
            line = f"b {_SHARED_DISK} 0600 - - - {os.major(number)}:{os.minor(number)}\n"
            (tree / "etc/tmpfiles.d/shared-disk.conf").write_text(line)
            yield


def install(tree: Path, shapes: Iterable[Shape]) -> None:
    def write(path: str, text: str) -> None:
        file = tree / path.lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        file.chmod(0o755 if text.startswith("#!") else 0o644)

    def systemctl(*words: str) -> None:
        subprocess.run(["chroot", tree, "systemctl", *words], check=True, capture_output=True)

    def script(name: str) -> str:
        return f"#!/usr/bin/python3 -IS\n{Path(__file__).with_name(name).read_text()}"

    write(BLOCK, script("block.py"))
    systemctl("disable", "mariadb", "docker.service", "docker.socket", "containerd")
    for shape in shapes:
        if shape.name not in _PACKAGED_PROGRAMS:
            write(shape.program, script("serve.py"))
        for path, text in shape.files.items():
            write(path, text)
        if shape.settings:
            write(f"/etc/raftd/units/{shape.unit.removesuffix('.service')}.toml", shape.settings)
        if shape.is_fenced:
            write("/etc/tmpfiles.d/watchdog.conf", f"p /dev/{WATCHDOG} 0600\n")
            write(f"{UNITS}/{KEEPER}.service.d/reader.conf", _WAIT_FOR_READER)
        if shape.only_addresses_move:
            systemctl("enable", shape.service)
