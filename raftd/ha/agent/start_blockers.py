"""`StartBlockers`: finds out, without trying, why this host cannot start the set.

A host with blockers is not an eligible standby. If the set runs nowhere, the host still tries to
start it, because the agent may be wrong about a program that a unit installs for itself. Only a
`veto` forbids that attempt. The descriptions of blockers are published in the store.
"""

from __future__ import annotations

import ipaddress
import os
import re
import socket
from collections.abc import Collection, Sequence
from contextlib import suppress
from shlex import quote

from raftd.errors import CallFailed
from raftd.ha.agent.queue import Queue
from raftd.ha.agent.remote_hold import RemoteHold
from raftd.ha.agent.required_disks import RequiredDisks
from raftd.ha.base.background import PeriodicTask
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.wait import Wait
from raftd.ha.local.dependencies import required, unloadable
from raftd.ha.local.files import Files
from raftd.ha.local.host import Host
from raftd.ha.local.runner import Runner
from raftd.ha.local.systemctl import Systemctl
from raftd.ha.systemd.unit import DISK, TRIGGERS, ip_of, unescaped
from raftd.ha.systemd.unit_set import Graph, side_triggers

POLL_S = 2.0
MEMBERS_S = 60.0
"""How often the members' addresses are read, if the set has a floating one."""
RESOLVE_S = 2.0
NO_WATCHDOG_DAEMON = "it has fence = true, and no raftd-fence@ service works on this host"

_COMMAND = re.compile(
    r"^ExecStart(?:Pre)?=\{ path=(.+?) ; argv\[\]=((?s:.*?)) ; ignore_errors=(yes|no) ;",
    re.MULTILINE,
)
_OTHER_FILES = (
    *("RootDirectory", "RootImage", "ExecSearchPath", "BindPaths", "BindReadOnlyPaths"),
    *("MountImages", "ExtensionImages", "ExtensionDirectories"),
)
"""A service with one of these settings does not find its programs where the agent looks."""
_PACKAGED = ("/usr/bin/", "/usr/sbin/", "/usr/lib", "/bin/", "/sbin/", "/lib/")
_DRBD = ("dev-drbd", "drbd@", "drbd-promote@")
_VOLATILE = ("/run", "/tmp", "/var/run", "/dev")  # noqa: S108


class StartBlockers:
    """`found` has a description of each blocker, as of the last `poll`."""

    def __init__(self, runner: Runner, queue: Queue, host: Host, files: Files) -> None:
        self._runner = runner
        self._queue = queue
        self._host = host
        self._files = files
        self._generation: int | None = None
        """The `Runner.generation` for which the units were last read."""
        self._unloadable: list[str] = []
        self._programs: dict[str, list[str]] = {}
        """The services that run each program."""
        self._volatile: list[str] = []
        """Directories whose content may be different when the set starts."""
        self._members: dict[str, str] | None = None
        """The name of the cluster member that has each IP address. None until the node responds."""
        self._resolved: dict[str, list[str]] = {}
        self._poll_at = self._members_at = 0.0
        self._missing = PeriodicTask[list[str]](host.programs, POLL_S, [])
        """The programs and devices that this host lacks."""
        self._scripts: dict[str, str] = {}
        """The text of each local script, as it was last read."""
        self._is_outdated = False
        """The scripts could not be read, because their file system hung."""
        self._addresses: list[str] = []
        """The units of the addresses whose links are watched."""
        self._plain_mounts: list[str] = []
        """The required mounts, except those of replicated disks."""
        self.foreign_disks: set[str] = set()
        """The units through which the set uses DRBD resources that raftd does not manage."""
        self.disks = RequiredDisks(runner, queue)
        self.hold = RemoteHold(queue, host, files)
        self.clear()

    def clear(self) -> None:
        """Clear the blockers, because the set is running."""
        self.found: tuple[str, ...] = ()
        self.links: tuple[str, ...] = ()
        """The part of `found` that is about the network interfaces of the addresses."""
        self.veto = ""
        """The first blocker that forbids even an attempt to start the set, or an empty string."""
        self.refusal: Failure | None = None
        """The veto as an error, if only a change of the configuration can remove it."""

    def poll(self, wait: Wait, *, fences: bool, has_lock: bool) -> None:
        """Update `found`. To start quickly, a host with the lock requests the members' addresses
        only if it has never read them."""
        self.check_files(wait)
        ips = [ip for each in self._runner.members if each.starts and (ip := ip_of(each.name))]
        is_due = not has_lock and self._host.now() > self._members_at
        if ips and (self._members is None or is_due):
            self._read_members(wait)
        members = self._members or {}
        taken = [f"{ip} is the address of the member {members[ip]}" for ip in ips if ip in members]
        vetoes = (
            [*taken, NO_WATCHDOG_DAEMON]
            if fences and not self._files.has_watchdog_daemon()
            else taken
        )
        vetoes = [*vetoes, *(text for state, text in self._copies() if state != "current")]
        if not has_lock or self.disks.vetoes:
            self.disks.poll(self._host.now())
        vetoes += self.disks.vetoes
        if node := self.hold.awaited:
            force = f"power it off and run `raftctl units resume --force {quote(self._queue.unit)}`"
            vetoes.insert(0, f"{node} held it before the restore: let that host join, or {force}")
        self.veto = next(iter(vetoes), "")
        advice = "a floating address must be one that no host has"
        self.refusal = Failure(f"{taken[0]}: {advice}", ExitCode.REFUSED) if taken else None
        self.links = self.check_links()
        self.found = (*vetoes, *self.in_files, *self.links)

    def check_links(self) -> tuple[str, ...]:
        """Return why this host cannot have each address of the set at the moment."""
        return tuple(filter(None, map(self._host.link_problem, self._addresses)))

    def _copies(self) -> list[tuple[str, str]]:
        return [self._files.disk(each) for each in self._runner.units if each.startswith(DISK)]

    def has_external_fault(self) -> bool:
        """Return whether a link or a replicated disk explains a failure of the set. Both are
        watched on a standby, so the failure need not count against this host."""
        disks = [unit for name, unit in self._runner.units.items() if name.startswith(DISK)]
        is_refused = any(each.state == "failed" for each in disks)
        is_stale = any(state != "current" for state, _ in self._copies())
        return is_refused or is_stale or bool(self.check_links())

    @property
    def in_files(self) -> tuple[str, ...]:
        """The blockers that `check_files` has found. A holder only reports them."""
        return (*self._unloadable, *(f"{each} is missing" for each in self._missing.known))

    @property
    def failure(self) -> str:
        """Describe a failure that leaves the set active: its disk has failed, so that DRBD uses
        the peer's, or a triggered service lacks its program."""
        for state, text in self._copies():
            if state == "failed":
                return f"has failed ({text})"
        failed = {name for name, unit in self._runner.units.items() if unit.state == "failed"}
        programs = [path for path in self._missing.known if path in self._programs]
        lacking = [path for path in programs if failed.intersection(self._programs[path])]
        return f"has failed ({lacking[0]} is missing)" if lacking else ""

    def check_files(self, wait: Wait) -> None:
        can_catch_up = self._is_outdated and not self._host.programs.is_busy
        if can_catch_up or self._generation != self._runner.generation:
            self._read_units(wait)
        self._missing.poll(self._host.now(), lambda: self._find_missing(self._programs))
        if self._host.now() >= self._poll_at:
            self._poll_at = self._host.now() + POLL_S
            # A mount by label or UUID reveals its device only while it is mounted.
            for path in self._files.drbd_mounts() if self._plain_mounts else ():
                self.foreign_disks.update(m for m in self._plain_mounts if unescaped(m) == path[1:])

    def _find_missing(self, programs: Collection[str]) -> list[str]:
        files = self._files
        missing = [path for path in sorted(programs) if files.is_missing(path, self._volatile)]
        devices = filter(files.lacks_device, self._runner.storage.devices)
        return [*missing, *(f"the device {path}" for path in devices)]

    def _read_units(self, wait: Wait) -> None:
        """Find what the set cannot start without, or its triggers cannot. A side job may fail."""
        runner, generation = self._runner, self._runner.generation
        graph = runner.known_graph(wait)
        started = {each.name for each in runner.members if each.starts}
        triggers = {each for each in started if each.endswith(TRIGGERS)}
        if triggers:
            triggers -= set(side_triggers(graph, [each.name for each in runner.members]))
        needed = required(graph, started.union(*(graph[each].triggers for each in triggers)))
        loads = {name: graph[name].load for name in sorted(needed)}
        services = [name for name in loads if name.endswith(".service") and loads[name] == "loaded"]
        programs: dict[str, list[str]] = {}
        shown = {name: self._show_commands(name, wait) for name in services}
        for name in services:
            for path in _programs_in(shown[name]):
                programs.setdefault(path, []).append(name)
        mounts = {each for name in needed for each in graph[name].pulls if each.endswith(".mount")}
        graph.load(mounts)
        mounts = {each for each in mounts if each in runner.units or not graph[each].is_active}
        self._volatile = [*_VOLATILE, *(f"/{unescaped(each)}" for each in mounts)]
        own = {name: _COMMAND.findall(shown[name]) for name in services if name in runner.units}
        missing = self._examine(programs, [row[0] for rows in own.values() for row in rows], wait)
        runner.external.read(runner.members, {name: self._texts(own[name]) for name in own})
        self._unloadable = [
            unloadable(name, load) for name, load in loads.items() if load != "loaded"
        ]
        plain = [n for n in needed if not any(e.startswith(DISK) for e in graph[n].requires)]
        self._plain_mounts = [each for each in plain if each.endswith(".mount")]
        self.foreign_disks = {n for n in plain if any(e.startswith(_DRBD) for e in graph[n].pulls)}
        self._addresses = _unprepared_addresses(graph, started)
        self._programs, self._generation, self._poll_at = programs, generation, 0.0
        self._missing.reset(missing, self._host.now() + POLL_S)

    def _show_commands(self, service: str, wait: Wait) -> str:
        """Return a service's commands as `systemctl show` prints them. Each service needs its own
        call, because a command line can look like the end of a unit's output."""
        names = ",".join(("Id", "ExecStartPre", "ExecStart", *_OTHER_FILES))
        return Systemctl(self._host).query(wait, "show", f"--property={names}", "--", service)

    def _examine(self, programs: Collection[str], paths: list[str], wait: Wait) -> list[str]:
        """Return what is missing, and read those of `paths` that are local scripts. Reading
        a script on one of the set's mounts could trigger an automount, or wait for a lost disk."""
        host, unread = (self._host, (*_PACKAGED, *(f"{each}/" for each in self._volatile)))
        paths = [path for path in paths if path[0] == "/" and not path.startswith(unread)]
        missing = [each for each in self._missing.known if each in programs]
        self._is_outdated = True
        with suppress(OSError):
            missing, self._scripts = host.programs.call(
                lambda: (self._find_missing(programs), {p: host.script(p) for p in paths}), wait
            )
            self._is_outdated = False
        return missing

    def _texts(self, commands: list[tuple[str, str, str]]) -> list[str]:
        """Return a service's command lines, and the text of their scripts."""
        return [text for path, line, _ in commands for text in (line, self._scripts.get(path, ""))]

    def _read_members(self, wait: Wait) -> None:
        with suppress(CallFailed):
            hosts = self._queue.member_hosts()
            if names := [each for each in hosts if not self._resolved.get(each)]:
                self._resolved |= self._resolve(names, wait)
            self._members = {
                ip: hosts[each] for each in hosts for ip in self._resolved.get(each, ())
            }
            self._members_at = self._host.now() + MEMBERS_S

    def _resolve(self, hosts: Collection[str], wait: Wait) -> dict[str, list[str]]:
        """Resolve host names to IP addresses. A child process does that, because it may hang."""
        found: dict[str, list[str]] = {each: [] for each in hosts}
        for each in hosts:
            with suppress(ValueError):
                found[each].append(str(ipaddress.ip_address(each)))
        if names := [each for each in hosts if not found[each]]:
            command, end = self._host.fork(lambda: _look_up(names)), self._host.now() + RESOLVE_S
            try:
                while not command.has_exited() and self._host.now() < end:
                    wait()
            finally:
                lines = command.close().splitlines()
            for name, _, ip in (line.partition(" ") for line in lines):
                found.setdefault(name, []).append(ip)
        return found


def _programs_in(shown: str) -> list[str]:
    if re.search(rf"^({'|'.join(_OTHER_FILES)})=.", shown, re.MULTILINE):
        return []
    return [path for path, _, may_fail in _COMMAND.findall(shown) if may_fail == "no"]


def _look_up(names: Sequence[str]) -> None:
    for name in names:
        with suppress(OSError, UnicodeError):
            for *_, address in socket.getaddrinfo(name.encode(), None, type=socket.SOCK_STREAM):
                os.write(2, f"{name} {address[0]}\n".encode())


def _unprepared_addresses(graph: Graph, started: Collection[str]) -> list[str]:
    """Return the addresses whose interface must exist before the set starts. An address that is
    ordered after a service that starts with the set, such as a tunnel, may get it from that."""
    if not (addresses := sorted(filter(ip_of, started))):
        return []
    services = [each for each in graph.pulled(started, started) if each.endswith(".service")]
    services = [each for each in services if each in started or not graph[each].is_active]
    prepared = {later for each in services if not ip_of(each) for later in graph[each].before}
    return [each for each in addresses if each not in prepared]
