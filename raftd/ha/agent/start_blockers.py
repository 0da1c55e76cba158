"""`StartBlockers`: finds out, without trying, why this host cannot start the set.

A host with blockers is not an eligible standby. If the set runs nowhere, the host still tries to
start it, because the agent may be wrong about a program that a unit installs for itself. Only a
`veto` forbids that attempt. The descriptions of blockers are published in the store.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from contextlib import suppress
from shlex import quote

from raftd.ha.agent.member_addresses import MemberAddresses
from raftd.ha.agent.queue import Queue
from raftd.ha.agent.remote_hold import RemoteHold
from raftd.ha.base.background import PeriodicTask
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.strict_files import Unreadable
from raftd.ha.base.wait import Wait
from raftd.ha.local import service_commands
from raftd.ha.local.dependencies import required, unloadable
from raftd.ha.local.files import Files
from raftd.ha.local.host import Host
from raftd.ha.local.runner import Runner
from raftd.ha.local.service_commands import ServiceCommand
from raftd.ha.local.systemctl import Systemctl
from raftd.ha.systemd.mounts import foreign_disks, without_replicated_disk
from raftd.ha.systemd.unit import DISK, TRIGGERS, ip_of, unescaped
from raftd.ha.systemd.unit_set import Graph, side_triggers

POLL_S = 2.0
NO_WATCHDOG_DAEMON = "it has fence = true, and no raftd-fence@ service works on this host"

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
        self._member_addresses = MemberAddresses(queue, host)
        self._poll_at = 0.0
        """When the mounted DRBD devices are next examined."""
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

    def poll(
        self,
        wait: Wait,
        record_vetoes: Sequence[str] = (),
        lacking_addresses: Sequence[str] = (),
        *,
        fences: bool,
        has_lock: bool,
    ) -> None:
        """Update `found`, `links`, `veto` and `refusal`. The lists come from `RecordedSet`."""
        self.check_files(wait)
        started = [unit.name for unit in self._runner.members if unit.starts]
        ips = [ip for name in started if (ip := ip_of(name))]
        conflicts = self._member_addresses.conflicts(ips, wait, has_lock=has_lock)

        vetoes = []
        if node := self.hold.awaited:
            force = f"power it off and run `raftctl units resume --force {quote(self._queue.unit)}`"
            vetoes.append(f"{node} held it before the restore: let that host join, or {force}")
        if error := self.hold.read_error:
            advice = "repair it, or delete it if no other host has the set in maintenance mode"
            vetoes.append(f"it {error}, which records maintenance mode: {advice}")
        vetoes += conflicts
        if fences and not self._files.has_watchdog_daemon():
            vetoes.append(NO_WATCHDOG_DAEMON)
        vetoes += [description for state, description in self._copies() if state != "current"]
        vetoes += record_vetoes

        self.veto = vetoes[0] if vetoes else ""
        self.refusal = None
        if conflicts:
            advice = "a floating address must be one that no host has"
            self.refusal = Failure(f"{conflicts[0]}: {advice}", ExitCode.REFUSED)
        self.links = self.check_links()
        self.found = (*vetoes, *self.in_files, *self.links, *lacking_addresses)

    def check_links(self) -> tuple[str, ...]:
        """Return why this host cannot have each address of the set at the moment."""
        problems = [self._host.link_problem(unit) for unit in self._addresses]
        return tuple(problem for problem in problems if problem)

    def _copies(self) -> list[tuple[str, str]]:
        """Return the state and a description of this host's copy of each replicated disk."""
        return [self._files.disk(name) for name in self._runner.units if name.startswith(DISK)]

    def has_external_fault(self) -> bool:
        """Return whether a link or a replicated disk explains a failure of the set. Both are
        watched on a standby, so the failure need not count against this host."""
        disks = [unit for name, unit in self._runner.units.items() if name.startswith(DISK)]
        is_refused = any(disk.state == "failed" for disk in disks)
        is_stale = any(state != "current" for state, _ in self._copies())
        return is_refused or is_stale or bool(self.check_links())

    @property
    def in_files(self) -> tuple[str, ...]:
        """The blockers that `check_files` has found. A holder only reports them."""
        missing = [f"{what} is missing" for what in self._missing.known]
        return (*self._unloadable, *missing)

    @property
    def failure(self) -> str:
        """Describe a failure that leaves the set active: its disk has failed, so that DRBD uses
        the peer's, or a triggered service lacks its program."""
        for state, description in self._copies():
            if state == "failed":
                return f"has failed ({description})"
        failed_units = {name for name, unit in self._runner.units.items() if unit.state == "failed"}
        for path in self._missing.known:
            services = self._programs.get(path, ())
            if failed_units.intersection(services):
                return f"has failed ({path} is missing)"
        return ""

    def check_files(self, wait: Wait) -> None:
        """Update `in_files` and `foreign_disks`. Read the units again if they have changed."""
        can_catch_up = self._is_outdated and not self._host.programs.is_busy
        if can_catch_up or self._generation != self._runner.generation:
            self.read_units(wait)
        self._missing.poll(self._host.now(), lambda: self._find_missing(self._programs))
        if self._host.now() >= self._poll_at:
            self._poll_at = self._host.now() + POLL_S
            self._find_drbd_mounts()

    def _find_drbd_mounts(self) -> None:
        """Add the mounts that turn out to use DRBD to `foreign_disks`. A mount by label or UUID
        reveals its device only while it is mounted."""
        if not self._plain_mounts:
            return
        try:
            directories = self._files.drbd_mounts()
        except Unreadable:  # What is known stays, and the next poll tries again.
            return
        for directory in directories:
            for mount in self._plain_mounts:
                if unescaped(mount) == directory[1:]:
                    self.foreign_disks.add(mount)

    def _find_missing(self, programs: Collection[str]) -> list[str]:
        """Return the programs and devices that this host lacks. This accesses the disk."""
        files = self._files
        missing = [path for path in sorted(programs) if files.is_missing(path, self._volatile)]
        devices = self._runner.storage.devices
        return missing + [f"the device {path}" for path in devices if files.lacks_device(path)]

    def read_units(self, wait: Wait) -> None:
        """Find the units, programs, mounts and links that the set needs for a start."""
        runner = self._runner
        generation = runner.generation
        graph = runner.known_graph(wait)
        started = {unit.name for unit in runner.members if unit.starts}
        needed = self._needed_units(graph, started)
        load_states = {name: graph[name].load for name in sorted(needed)}

        properties: dict[str, str] = {}
        programs: dict[str, list[str]] = {}
        for name, load_state in load_states.items():
            if name.endswith(".service") and load_state == "loaded":
                properties[name] = Systemctl(self._host).query(wait, *service_commands.show(name))
                for path in service_commands.required_programs(properties[name]):
                    programs.setdefault(path, []).append(name)

        self._volatile = self._volatile_directories(graph, needed)
        own_services = [name for name in properties if name in runner.units]
        own_commands = {name: service_commands.parse(properties[name]) for name in own_services}
        missing = self._examine(programs, own_commands, wait)
        texts = {name: self._texts(commands) for name, commands in own_commands.items()}
        runner.external.read(runner.members, texts)
        self._unloadable = [
            unloadable(name, state) for name, state in load_states.items() if state != "loaded"
        ]
        self._find_foreign_disks(graph, needed)
        self._addresses = _unprepared_addresses(graph, started)
        self._programs = programs
        self._generation = generation
        self._poll_at = 0.0
        self._missing.reset(missing, self._host.now() + POLL_S)

    def _needed_units(self, graph: Graph, started: set[str]) -> Collection[str]:
        """Return the units that the set or its triggered services cannot start without. A side job
        may fail, so its requirements are left out."""
        triggers = {name for name in started if name.endswith(TRIGGERS)}
        if triggers:
            names = [unit.name for unit in self._runner.members]
            triggers -= set(side_triggers(graph, names))
        triggered_units = [graph[trigger].triggers for trigger in triggers]
        return required(graph, started.union(*triggered_units))

    def _volatile_directories(self, graph: Graph, needed: Collection[str]) -> list[str]:
        """Return the directories whose content may be different when the set starts."""
        mounts: set[str] = set()
        for name in needed:
            mounts.update(unit for unit in graph[name].pulls if unit.endswith(".mount"))
        graph.load(mounts)
        own_units = self._runner.units
        changing_mounts = [
            name for name in mounts if name in own_units or not graph[name].is_active
        ]
        mount_points = [f"/{unescaped(name)}" for name in changing_mounts]
        return [*_VOLATILE, *mount_points]

    def _find_foreign_disks(self, graph: Graph, needed: Collection[str]) -> None:
        """Find the units that depend on DRBD, but not on one of raftd's replicated disks."""
        plain_units = without_replicated_disk(graph, needed)
        self._plain_mounts = [name for name in plain_units if name.endswith(".mount")]
        self.foreign_disks = foreign_disks(graph, needed)

    def _examine(
        self, programs: Collection[str], own_commands: dict[str, list[ServiceCommand]], wait: Wait
    ) -> list[str]:
        """Return what is missing, and read the local scripts of the set's own services.

        If a file system hangs, return the programs that were missing before."""
        # A script on one of the set's mounts is not read, because that could trigger an automount,
        # or wait for a lost disk.
        volatile_prefixes = tuple(f"{directory}/" for directory in self._volatile)
        script_paths = []
        for commands in own_commands.values():
            paths = service_commands.local_programs(commands)
            script_paths += [path for path in paths if not path.startswith(volatile_prefixes)]

        def read_files() -> tuple[list[str], dict[str, str]]:
            missing_now = self._find_missing(programs)
            scripts = {path: self._host.script(path) for path in script_paths}
            return missing_now, scripts

        missing = [path for path in self._missing.known if path in programs]
        self._is_outdated = True
        with suppress(OSError):
            missing, self._scripts = self._host.programs.call(read_files, wait)
            self._is_outdated = False
        return missing

    def _texts(self, commands: list[ServiceCommand]) -> list[str]:
        """Return a service's command lines, and the text of their scripts."""
        texts = []
        for command in commands:
            texts.append(command.line)
            texts.append(self._scripts.get(command.path, ""))
        return texts


def _unprepared_addresses(graph: Graph, started: Collection[str]) -> list[str]:
    """Return the addresses whose interface must exist before the set starts. An address that is
    ordered after a service that starts with the set, such as a tunnel, may get it from that."""
    addresses = sorted(name for name in started if ip_of(name))
    if not addresses:
        return []
    services = [name for name in graph.pulled(started, started) if name.endswith(".service")]
    starting_services = [name for name in services if name in started or not graph[name].is_active]
    prepared: set[str] = set()
    for service in starting_services:
        if not ip_of(service):
            prepared.update(graph[service].before)
    return [address for address in addresses if address not in prepared]
