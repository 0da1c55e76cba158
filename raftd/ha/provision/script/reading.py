"""`read`: describes this host's setup from its files and from systemd, without asking the node."""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Iterable, Sequence
from pathlib import Path

from raftd.ha.base.strict_files import list_names, read_text
from raftd.ha.local import files, settings
from raftd.ha.local.files import Files
from raftd.ha.provision import existing, request
from raftd.ha.provision.own_files import OwnFiles
from raftd.ha.provision.plan import agent_unit
from raftd.ha.provision.script import identity, jobs, needs
from raftd.ha.provision.script.identity import Identity
from raftd.ha.provision.script.model import BACKUP, File, HostSetup, Job, Link, Need, OwnName, Set
from raftd.ha.provision.script.unit_files import UNITS, UnitFiles, local, settings_in
from raftd.ha.reboot.this_host import CHECKS, TIMER
from raftd.ha.systemd.mounts import mount_point
from raftd.ha.systemd.storage import find_storage
from raftd.ha.systemd.storage_graph import is_device
from raftd.ha.systemd.unit import TRIGGERS, matching, query
from raftd.ha.systemd.unit_set import Graph, SetUnit, discover, disks_in, needed_mounts

_FENCE = "raftd-fence@"
_OWN_TEMPLATES = ("raftd-elect@.service", "raftd-address@.service", "raftd-guard@.service")
_IGNORED = re.compile(r"^\.|~$|\.dpkg-\w+$")
_COMMANDS = ("command", "preflight", "notify")


def read() -> HostSetup:
    """Return this host's setup. Raises Failure if any part of it cannot be read."""
    return _Reader(Graph(query, Files("").hints()), identity.of_this_host()).read()


def members_of(graph: Graph, name: str) -> list[SetUnit]:
    """Return the members of a set, as if no other unit were using its mounts at the moment."""
    others = Files(name).other_sets().values()
    taken = {member.name for members in others for member in members}
    members = discover(graph, name, taken, fences=True)
    return [member for member in members if _is_permanent(graph, member)]


def _is_permanent(graph: Graph, member: SetUnit) -> bool:
    """Return False for a unit that exists only on the holder, such as that of a connection."""
    unit = graph[member.name]
    if member.name.endswith(".scope") or unit.path.startswith("/run/systemd/transient/"):
        return False
    if member.starts or "@" not in member.name or member.role in {"trigger", "mount"}:
        return True
    return bool(unit.triggered_by) and not any(by.endswith(".socket") for by in unit.triggered_by)


class _Reader:
    def __init__(self, graph: Graph, own: Identity) -> None:
        self._graph = graph
        self._identity = own
        self._nodes = identity.local_nodes()
        self._sets = {name: members_of(graph, name) for name in sorted(Files("").elected())}
        self._members = {member.name for members in self._sets.values() for member in members}
        self._generated: set[str] = set()
        for name in self._sets:
            self._generated.update(map(_path, existing.recreated_files(name)))
        self._job_units: set[str] = set()
        self._needs: set[Need] = set()
        self._own_names: set[OwnName] = set()
        self._enabled: set[str] = set()
        self._notes: set[str] = set()

    def read(self) -> HostSetup:
        all_jobs = tuple(self._job(unit) for unit in jobs.services())
        sets = tuple(self._set(name, members) for name, members in self._sets.items())
        watchdogs = self._watchdogs()
        own_files = self._own_units(watchdogs)
        self._note_the_rest()
        self._needs.update(Need("program", path) for path in _health_checks())
        if not any(map(identity.is_trial, self._nodes)):
            self._needs.add(Need("cluster", "membership"))
        # The reboot timer comes last, so that no reboot interrupts the script.
        enabled = sorted(self._enabled, key=lambda unit: (unit == TIMER, unit))
        return HostSetup(
            needs=tuple(needs.with_packages(self._needs_of_host())),
            own_names=tuple(sorted(self._own_names)),
            files=own_files,
            watchdogs=watchdogs,
            jobs=all_jobs,
            sets=sets,
            enabled=tuple(enabled),
            cron_lines=tuple(jobs.cron_lines()),
            notes=tuple(sorted(self._notes)),
        )

    def _needs_of_host(self) -> list[Need]:
        """Return the needs, without the files on a set's disks, which only the holder sees."""
        mounts = needed_mounts(self._graph, self._members)
        on_disks = tuple(f"{mount_point(mount)}/" for mount in mounts if mount.endswith("mount"))
        return [need for need in self._needs if not need.name.startswith(on_disks)]

    def _take(self, collected: UnitFiles) -> tuple[File | Link, ...]:
        """Return the collected files, and remember their needs and any of this host's names."""
        self._needs |= collected.needs
        self._notes |= collected.notes
        for entry in collected.entries:
            if isinstance(entry, File) and not entry.path.endswith(".toml"):
                lines = settings_in(entry.content)
                self._search(entry.path, [value for key, value in lines if key != "Description"])
        return collected.entries

    def _search(self, place: str, texts: Iterable[str]) -> None:
        for text in texts:
            self._own_names.update(OwnName(place, name) for name in self._identity.found_in(text))

    # ---- jobs and sets

    def _job(self, unit: str) -> Job:
        command = jobs.install_command(unit, self._nodes)
        self._search(f"the job {unit}", [word for word in command if word.startswith("--socket=")])
        if command:
            self._generated.add(jobs.drop_in_of(unit))
        triggers = self._triggers_of(unit)
        own_units = {unit, *triggers}
        self._job_units |= own_units
        collected = UnitFiles(self._graph, self._generated, self._members - own_units)
        collected.add_units(own_units)
        for trigger in triggers:
            if self._graph[trigger].is_enabled:
                self._enabled.add(trigger)
            elif trigger not in self._members:
                self._notes.add(f"{trigger} is not enabled, so the script does not enable it.")
        if "@." not in unit and self._graph[unit].is_enabled:
            self._notes.add(f"{unit} also runs at boot: enable it yourself.")
        return Job(unit, command, self._take(collected))

    def _triggers_of(self, unit: str) -> list[str]:
        """Return the timers and other triggers that start a service, or a template's instances."""
        stem = unit.removesuffix(".service")
        if stem.endswith("@"):
            return [name for name in _enabled_instances(stem) if name.endswith(TRIGGERS)]
        candidates = {f"{stem}.timer", *self._graph[unit].triggered_by}
        candidates.update(self._graph.hints.get(unit, ()))
        names = sorted(name for name in candidates if name.endswith(TRIGGERS) and "@." not in name)
        return [name for name in names if unit in self._graph[name].triggers]

    def _set(self, name: str, members: Sequence[SetUnit]) -> Set:
        own = OwnFiles(name)
        names = {member.name for member in members}
        units = names | needed_mounts(self._graph, names) | self._storage(name, members)
        for unit in names:
            units.update(hint for hint in self._graph.hints.get(unit, ()) if "@." in hint)
            if unit.endswith(".socket"):  # With Accept=yes, it starts instances of a template.
                template = unit.removesuffix(".socket") + "@.service"
                units.update([template] if local(f"{UNITS}/{template}").exists() else [])
        elsewhere = (self._members - units) | self._job_units
        collected = UnitFiles(self._graph, self._generated, elsewhere)
        collected.add_units(units)
        collected.add_path(_path(own.settings))
        for directory in (f"raftd-elect@{name}.service", agent_unit(name)):
            if local(f"{UNITS}/{directory}.d").is_dir():
                collected.add_drop_ins(directory)
        self._read_settings(name)
        self._needs.update(Need("disk", disk) for disk in disks_in(members))
        if not Files(name).is_enabled():
            self._notes.add(f"The agent of {name} is not enabled, but the script enables it.")

        entries = self._take(collected)
        listed = own.listed(own.target) + own.listed(own.drop_in(name))
        triggers = {unit for unit in listed if unit.endswith(TRIGGERS)}
        # `units add` would take over any other enabled trigger. It would also disable an enabled
        # member, which deletes each link to that member.
        linked = {Path(entry.path).name for entry in entries if _is_dependency(entry)} & names
        disabled = ({unit for unit in names if unit.endswith(TRIGGERS)} - triggers) | linked
        for member in members:
            if member.role in {"trigger", "part"} and member.name not in linked:
                self._enabled.update([member.name] if self._graph[member.name].is_enabled else [])
        command = existing.add_words(name, members)
        return Set(name, command, entries, tuple(sorted(disabled)), tuple(sorted(triggers)))

    def _storage(self, name: str, members: Sequence[SetUnit]) -> set[str]:
        """Return the set's storage helpers, and remember the devices that it needs."""
        storage = find_storage(self._graph, members, Files(name).other_sets())
        paths = [self._graph[member.name].path for member in members]
        definitions = "\n".join(read_text(local(path)) or "" for path in paths if path)
        for device in storage.devices:
            # While a file system is mounted, systemd also reports the kernel's name of its device.
            if not device.startswith("/dev/") or _mentions(definitions, device):
                path = device.replace("/sys/subsystem/net/devices/", "/sys/class/net/")
                self._needs.add(Need("device", path))
        helpers = {*(helper.name for helper in storage.guarded), *storage.shared}
        return {helper for helper in helpers if not is_device(helper)}

    def _read_settings(self, name: str) -> None:
        for key, value in request.flat(settings.read(name)).items():
            if key in {*_COMMANDS, *settings.KINDS}:
                place = "check" if key in settings.KINDS else f"{key} command"
                self._search(f"the {place} of {name}", [str(value)])
            if key in _COMMANDS:
                self._needs.update(needs.of_shell_command(value))

    # ---- raftd's own units

    def _watchdogs(self) -> tuple[str, ...]:
        enabled = _enabled_instances(_FENCE)
        for unit in matching([f"{_FENCE}*"]):
            if unit.is_active and unit.id not in enabled:
                self._notes.add(f"{unit.id} is not enabled, but the script enables it.")
                enabled.append(unit.id)
        return tuple(sorted(enabled))

    def _own_units(self, watchdogs: Collection[str]) -> tuple[File | Link, ...]:
        """Return the files of raftd's own units, and remember which of its timers are enabled."""
        collected = UnitFiles(self._graph, self._generated, self._members | self._job_units)
        backups = [f"raftd-backup@{node}" for node in self._nodes]
        for stem in ("raftd-reboot", "raftd-backup@", *backups):
            collected.add_files(f"{stem}.service")
            collected.add_files(f"{stem}.timer")
        for unit in (*_OWN_TEMPLATES, *watchdogs):
            collected.add_files(unit)
        if self._graph[TIMER].is_enabled:
            self._enabled.add(TIMER)
        for timer in _enabled_instances("raftd-backup@"):
            if timer.removesuffix(".timer") in backups:
                self._enabled.add(f"{BACKUP}.timer")
            else:
                self._notes.add(f"{timer} is not copied, because the host has no such node.")

        entries: dict[str, File | Link] = {}
        for entry in self._take(collected):
            path = entry.path
            for backup in backups:
                path = re.sub(rf"/{re.escape(backup)}(?=\.(service|timer))", f"/{BACKUP}", path)
            entries[path] = entry._replace(path=path)
        for unit in watchdogs:
            self._needs.add(_watchdog_need(unit, entries.values()))
        return tuple(entries[path] for path in sorted(entries))

    def _note_the_rest(self) -> None:
        in_use = {settings.path_of(name) for name in self._sets}
        for path in Path(settings.DIRECTORY).glob("*.toml"):
            if str(path) not in in_use:
                self._notes.add(f"{_path(path)} is not copied, because its unit is not elected.")
        for path in local("/etc/raftd/disks").glob("*.json"):
            if Need("disk", path.stem) not in self._needs:
                self._notes.add(f"The replicated disk {path.stem} is not copied.")
        for node in ("", *self._nodes):
            if list_names(local(f"{UNITS}/raftd@{node}.service.d")):
                self._notes.add("The drop-ins of the node's own service, raftd@, are not copied.")
        if len(self._nodes) > 1:
            self._notes.add("The source has several nodes. The script sets up timers for one.")


def _path(path: Path) -> str:
    return str(path).removeprefix(files.TOP)


def _health_checks() -> list[str]:
    """Return the programs that a reboot waits for. They may be specific to each host."""
    names = [name for name in list_names(local(str(CHECKS))) if not _IGNORED.search(name)]
    return [f"{CHECKS}/{name}" for name in names if not local(f"{CHECKS}/{name}").is_dir()]


def _enabled_instances(prefix: str) -> list[str]:
    links = local(UNITS).glob(f"*.wants/{prefix}*")
    return sorted({link.name for link in links})


def _is_dependency(entry: File | Link) -> bool:
    return isinstance(entry, Link) and Path(entry.path).parent.suffix in {".wants", ".requires"}


def _mentions(definitions: str, device: str) -> bool:
    """Return whether unit files name a device by its path, or as in UUID=1234."""
    name = re.escape(os.path.basename(device))  # noqa: PTH119
    return re.search(rf"[=/-]{name}(?![\w-])", definitions) is not None


def _watchdog_need(unit: str, entries: Iterable[File | Link]) -> Need:
    """Return the device of a watchdog daemon, or the kernel module that the daemon loads first."""
    device = unit.removeprefix(_FENCE).removesuffix(".service")
    if device in {"softdog", "ipmi_watchdog"}:
        return Need("watchdog-module", device)
    for entry in entries:
        if isinstance(entry, File) and entry.path.startswith(f"{UNITS}/{_FENCE}"):
            for _, value in settings_in(entry.content):
                if module := re.search(r"\bmodprobe +(\w[\w-]*)", value):
                    return Need("watchdog-module", module[1])
    return Need("watchdog", f"/dev/{device}")
