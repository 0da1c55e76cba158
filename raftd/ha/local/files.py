"""`Files`: the state that the agent of the unit NAME keeps on its host.

/run/raftd-elect/NAME           The permit. Each unit of the set has a drop-in, the guard, with
                                ConditionFileNotEmpty= for it. While this host may run the set, it
                                has the lease and `until` in ms. An agent of raftd 0.1 keeps the
                                same there for its own use, so the guard never blocks one.
/run/raftd-elect/NAME.lease     The agent's lease and its times, for the next process. A newline
                                at its end tells the set's addresses to enforce `until`. There is
                                none in maintenance mode, and earlier releases write none.
/run/raftd-elect/IP-24.deadline A link to that file for each address: see raftd.ha.address.deadline.
/run/raftd-elect/NAME.fenced    The lease, if it was taken with the margins of a fence.
/run/raftd-elect/NAME.agent     Exists while an agent manages the set.
/run/raftd-elect/NAME.settings  The last valid settings, the state of the health check, and that of
/run/raftd-elect/NAME.check     the notify command: JSON objects for the next process. Only root can
/run/raftd-elect/NAME.notify    read them.
/run/raftd-elect/NAME.history   Likewise, the failures of the check: see `CheckHistory`.
/run/raftd-elect/AGENT.failed   Why the service AGENT failed. Its ExecStopPost= writes this file.
/run/raftd-elect/sets.lock      Locked while a set is saved. Only root can open it.
/run/raftd-elect/*.news         Results of queries that all agents share: see `SharedQueries`.
/etc/raftd/elected/NAME.set     A line for each unit: the fields of `SetUnit`. From this, the
                                generator in packaging/ creates the guards, also at boot.
/etc/raftd/elected/NAME.users   A line for each unit outside the set that requires a mount of it,
                                with the kind of its guard: Assert or Condition.
/etc/raftd/elected/NAME.storage A line for each unit in `Storage.guarded`, with its control group.
                                It is separate because agents of 0.6.0 rewrite the other two files.
/etc/raftd/elected/NAME.hold    The lease of a hold on this host.
/etc/raftd/elected/NAME.holder  The node and the cluster ID of a hold on another host.
/etc/raftd/elected/NAME.settings  The last valid settings, for the next boot. Only root can read it.

These are in /etc because generators run before a separate /var is mounted. A running
agent uses them and the unit files only through `Host.etc`, because their file system may hang.
raftd.ha.fence.files describes the files that the agent shares with the watchdog daemon.
"""

# ruff: noqa: PTH101, PTH103, PTH105, PTH108, PTH110, PTH112, PTH115, PTH116, PTH123, PTH211
# pathlib would cost each agent 0.6 MB

from __future__ import annotations

import fcntl
import os
import re
import stat
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from typing import NamedTuple

from raftd.ha.base.margins import Margins
from raftd.ha.base.mount_table import read_mounts
from raftd.ha.base.plain_files import (
    DRBD_MAJOR,
    names_in,
    numbers_in,
    overwrite,
    remove,
    replace_file,
    sync_directory,
    text_of,
)
from raftd.ha.fence.files import FenceFiles
from raftd.ha.local import settings
from raftd.ha.systemd.storage import HELPER, Storage
from raftd.ha.systemd.unit import AGENT, TRIGGERS, address_of, disk_of, elected_by
from raftd.ha.systemd.unit_set import ALIAS, NEEDS_A_PATH, SetUnit

TOP = ""
"""The prefix of all paths, which tests replace."""
_UNIT_FILES = ("/etc/systemd/system", "/run/systemd/system", "/lib/systemd/system")
_NAMES_A_UNIT = re.compile(r"^\s*(?:PartOf|Unit|Service)\s*=(.*)", re.MULTILINE)
_ALIASES = re.compile(r"^\s*Alias\s*=(.*)", re.MULTILINE)
_NEEDS_A_PATH = re.compile(
    r"^\s*(?:RequiresMountsFor|(?:Working|Root|State|Cache|Logs)Directory)\s*=|\.mount\b",
    re.MULTILINE,
)
_PROGRAMS = ("/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin")
_MAC = re.compile(r"(?:[0-9a-f]{2}:){5}[0-9a-f]{2}")
_INVOCATION = "invocation:"
_INSTALLED_NS = os.stat(__file__).st_ctime_ns
"""When this version was installed. It is read once, because an upgrade may remove the file."""


class SavedLease(NamedTuple):
    """The lease as saved for the next process. `until` is None if the set was not running here."""

    lease: int
    until: float | None
    margins: Margins


class Files(FenceFiles):
    """Reads and writes the files of one agent. Methods that write raise OSError."""

    def __init__(self, name: str, top: str | None = None) -> None:
        super().__init__(name, TOP if top is None else top)
        self._permit = f"{self._run}/{name}"
        self._hold = f"{self._saved}/{name}.hold"
        self._holder = f"{self._saved}/{name}.holder"
        self._is_held = bool(numbers_in(self._hold))
        self._is_hold_synced = False
        self._addresses = _addresses_in(Files.members(self))
        self._linked: set[str] = set()
        """The addresses that this process has linked to its lease since the set was started."""

    # ---- the lease and the permit

    def save_lease(self, saved_lease: SavedLease, *, permits: bool) -> None:
        """Save the lease and its deadline. Open the start guard if `permits`, or else close it."""
        lease, until, margins = saved_lease
        stop_ms = -1 if margins.stop_s is None else margins.stop_s * 1000
        numbers = (lease, (until or 0) * 1000, margins.ttl_s * 1000, stop_ms)
        if margins.fences:
            overwrite(f"{self._permit}.fenced", b"%20d" % lease)
        end = b"" if until is None or self._is_held else b"\n"
        overwrite(f"{self._permit}.lease", b"%20d %20d %6d %6d" % numbers + end)
        self._link(set() if until is None else self._addresses)
        overwrite(self._permit, b"%20d %20d" % numbers[:2] if permits else b"")

    def _link(self, addresses: set[str]) -> None:
        """Let the processes of these addresses find and read the lease file."""
        for each in addresses - self._linked:
            os.chmod(f"{self._permit}.lease", 0o644)
            remove(new := f"{self._permit}.link")
            os.symlink(f"{self._name}.lease", new)
            os.replace(new, f"{self._run}/{each}.deadline")
        self._linked = addresses

    def _unlink(self, addresses: set[str]) -> None:
        for each in addresses:
            with suppress(OSError):
                if os.readlink(link := f"{self._run}/{each}.deadline") == f"{self._name}.lease":
                    os.unlink(link)

    def load_lease(self) -> SavedLease | None:
        """Return the lease that `save_lease` has saved, or None if there is none."""
        own, permit = numbers_in(f"{self._permit}.lease"), numbers_in(self._permit)
        if len(permit) == 2 and permit[:1] != own[:1]:  # written by an agent of raftd 0.1
            return SavedLease(permit[0], permit[1] / 1000, Margins())
        if len(own) != 4:
            return None
        fences = numbers_in(f"{self._permit}.fenced") == own[:1]
        margins = Margins(own[2] / 1000, None if own[3] < 0 else own[3] / 1000, fences)
        return SavedLease(own[0], own[1] / 1000 or None, margins)

    def permits(self) -> bool:
        return len(numbers_in(self._permit)) == 2

    def register(self) -> None:
        overwrite(f"{self._permit}.agent", b"")

    def is_registered(self) -> bool:
        return os.path.exists(f"{self._permit}.agent")

    def retire(self) -> bool:
        """Clean up when the agent exits. Return whether the unit is still elected on this host."""
        remove(f"{self._permit}.agent")
        if self._is_held:
            return True
        self._unlink(self._addresses)
        for suffix in ("lease", "fenced", "settings", "check", "history"):
            remove(f"{self._permit}.{suffix}")
        if self._name in self.elected():
            if not os.path.lexists(settings.path_of(self._name)):
                with suppress(OSError):
                    remove(f"{self._saved}/{self._name}.settings")
            return True
        remove(f"{self._permit}.notify")
        for suffix in ("set", "users", "storage", "settings", "holder"):
            with suppress(OSError):  # the file means nothing without an agent
                os.unlink(f"{self._saved}/{self._name}.{suffix}")
        overwrite(self._permit, b"unelected\n")  # the guards stay until systemd is reloaded
        return False

    def state(self, kind: str) -> str:
        return text_of(f"{self._permit}.{kind}")

    def save_state(self, kind: str, text: str) -> None:
        """Save a text for the next process. If that fails, no outdated text is left."""
        if not (text and self._publish(f"{self._name}.{kind}", text)):
            with suppress(OSError):
                remove(f"{self._permit}.{kind}")

    def saved_settings(self) -> str:
        """Return the text of `save_settings`. It has commands, so no other user may have access."""
        with suppress(OSError):
            found = os.stat(path := f"{self._saved}/{self._name}.settings")
            if found.st_uid == os.geteuid() and not found.st_mode & 0o077:
                return text_of(path)
        return ""

    def save_settings(self, text: str) -> None:
        if text != self.saved_settings():
            self._create_directory()
            replace_file(f"{self._saved}/{self._name}.settings", text.encode(), 0o600, sync=True)

    def shared_result(self, name: str) -> str:
        return text_of(f"{self._run}/{name}.news")

    def save_shared_result(self, name: str, text: str) -> None:
        """Share a query result with the other agents. If this fails, each makes its own query."""
        self._publish(f"{name}.news", text)

    def _publish(self, file: str, text: str) -> bool:
        with suppress(OSError):
            replace_file(f"{self._run}/{file}", text.encode(), 0o600, sync=False)
            return True
        return False

    # ---- holds

    def hold(self) -> int | None:
        return next(iter(numbers_in(self._hold)), None)

    def save_hold(self, lease: int | None) -> None:
        """Make the hold, or its end, durable. After a success, a repeated call writes nothing."""
        if lease != self.hold():
            self._is_hold_synced = False
            if lease is None:
                remove(self._hold)
            else:
                self._replace(self._hold, f"{lease}\n", sync=True)
                self._is_hold_synced = True
        if not self._is_hold_synced:
            self._create_directory()
            sync_directory(self._saved)
            self._is_hold_synced = True

    def remote_hold(self) -> str:
        return text_of(self._holder).strip()

    def save_remote_hold(self, text: str) -> None:
        if text:
            self._replace(self._holder, f"{text}\n", sync=True)
        else:
            remove(self._holder)

    def mark_held(self, *, is_held: bool) -> None:
        """Tell the set's addresses whether their deadline is suspended."""
        self._is_held = is_held
        if (saved_lease := self.load_lease()) is not None:
            self.save_lease(saved_lease, permits=self.permits())

    # ---- sets

    def members(self, name: str | None = None) -> list[SetUnit]:
        """Return the saved members of a set, or only its elected unit if it was never saved."""
        name = name or self._name
        if not os.path.exists(path := f"{self._saved}/{name}.set"):
            return [SetUnit(name, "elected")]
        rows = [line.split(" ") for line in text_of(path).splitlines()]
        return [SetUnit(row[0], row[1], row[2] == "1", row[3]) for row in rows if len(row) == 4]

    def other_sets(self) -> dict[str, list[SetUnit]]:
        return {name: self.members(name) for name in sorted(self.elected() - {self._name})}

    def sets_with(self, unit: str) -> list[str]:
        """Return the elected units of this host whose sets contain `unit`."""
        return [n for n in sorted(self.elected()) if any(m.name == unit for m in self.members(n))]

    def update_members(self, members: Sequence[SetUnit]) -> None:
        """Publish the deadline to the addresses among these members, from the next `save_lease`."""
        former, self._addresses = self._addresses, _addresses_in(members)
        self._unlink(former - self._addresses)

    def save(self, members: Sequence[SetUnit], others: dict[str, list[SetUnit]]) -> bool:
        """Save the set. Return False if it must be validated again, because the other sets no
        longer equal `others`."""
        path = f"{self._saved}/{self._name}.set"
        text = "".join(f"{m.name} {m.role} {m.starts:d} {m.group}\n" for m in members)
        if text and text == text_of(path):
            return True
        os.makedirs(self._run, exist_ok=True)
        with open(os.open(f"{self._run}/sets.lock", os.O_RDONLY | os.O_CREAT, 0o600), "rb") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if self.other_sets() != others:
                return False
            self._replace(path, text, sync=False)
            return self.other_sets() == others  # agents of 0.4.0 and earlier do not take this lock

    def save_users(self, users: dict[str, str]) -> None:
        path = f"{self._saved}/{self._name}.users"
        text = "".join(f"{unit} {guard}\n" for unit, guard in users.items())
        if text != text_of(path):
            self._replace(path, text, sync=False)

    def storage_units(self, name: str | None = None) -> list[SetUnit]:
        """Return the saved `Storage.guarded` of a set."""
        text = text_of(f"{self._saved}/{name or self._name}.storage")
        rows = [line.split(" ") for line in text.splitlines()]
        return [SetUnit(row[0], HELPER, group=row[1]) for row in rows if len(row) == 2]

    def save_storage(self, storage: Storage) -> None:
        """Save the guarded units. Also withdraw other sets' guards from the shared units, because
        the agents of those sets may be stopped, or of an earlier release."""
        self._save_storage_units(self._name, storage.guarded)
        for other in set(storage.shared.values()):
            kept = [unit for unit in self.storage_units(other) if unit.name not in storage.shared]
            self._save_storage_units(other, kept)

    def _save_storage_units(self, name: str, units: Sequence[SetUnit]) -> None:
        path = f"{self._saved}/{name}.storage"
        text = "".join(f"{unit.name} {unit.group}\n" for unit in units)
        if text != text_of(path):
            self._replace(path, text, sync=True)

    def registered(self) -> set[str]:
        """Return the units whose agents are running."""
        return {each[:-6] for each in names_in(self._run) if each.endswith(".agent")}

    def elected(self) -> set[str]:
        """Return the units whose agents are enabled, are running or have a hold. The generator
        uses the same rule."""
        found = self.registered()
        found |= {each[:-5] for each in names_in(self._saved) if each.endswith(".hold")}
        return found.union(*map(self._enabled_in, _UNIT_FILES[:2]))

    def is_enabled(self) -> bool:
        """Whether the agent is enabled permanently, so that the set is guarded at the next boot."""
        return self._name in self._enabled_in(_UNIT_FILES[0])

    def _enabled_in(self, directory: str) -> Iterator[str]:
        for wants in names_in(top := f"{self._top}{directory}"):
            if wants.endswith((".wants", ".requires")):
                yield from map(elected_by, filter(_is_agent, names_in(f"{top}/{wants}")))

    def unregistered_agents(self) -> list[str]:
        """Return the other agents that are running but have not registered.

        An agent that started after this version was installed is omitted, because it is about to
        register. At boot, that applies to all agents."""
        agents = [e for e in self.started() if _is_agent(e) and self._start_ns(e) < _INSTALLED_NS]
        names = {each: elected_by(each) for each in agents}
        known = {f"{self._name}.agent", *names_in(self._run)}
        return sorted(agent for agent, name in names.items() if f"{name}.agent" not in known)

    # ---- files that other programs have put on this host

    def is_missing(self, program: str, elsewhere: Sequence[str]) -> bool:
        """Return whether a unit's program is certainly missing. Nothing is assumed about the
        directories in `elsewhere`, whose content may be different when the unit starts."""
        paths = [program] if program.startswith("/") else [f"{d}/{program}" for d in _PROGRAMS]
        unknown = tuple(f"{each}/" for each in elsewhere)
        if any(each.startswith(unknown) or os.path.exists(each) for each in paths):
            return False
        return not any(os.path.realpath(each).startswith(unknown) for each in paths)

    def lacks_device(self, path: str) -> bool:
        """Return whether systemd would wait for a device. This does not open the device."""
        path = path.replace("/sys/subsystem/net/devices/", "/sys/class/net/")
        if not path.startswith(("/dev/", "/sys/class/", "/sys/devices/")):
            return False  # The name is an alias that only systemd knows.
        try:
            status = os.stat(f"{self._top}{path}")
        except OSError:
            return True
        kind = "b" if stat.S_ISBLK(status.st_mode) else "c"
        number = f"{os.major(status.st_rdev)}:{os.minor(status.st_rdev)}"
        # udev marks devices that exist but are unusable, such as an incomplete RAID array.
        properties = text_of(f"{self._top}/run/udev/data/{kind}{number}").splitlines()
        return "E:SYSTEMD_READY=0" in properties

    def disk(self, unit: str) -> tuple[str, str]:
        """Return the state of the copy behind raftd-disk@NAME (see raftd.workloads.disks), and a
        description. The replica daemon writes both on one line."""
        name = disk_of(unit)
        state, _, text = text_of(f"{self._top}/run/raftd-disk/{name}.state").strip().partition(" ")
        if not state or not self.invocation(f"raftd-replica@{name}.service"):
            return "unknown", f"the replica daemon raftd-replica@{name} is not running"
        return state, text

    def drbd_mounts(self) -> list[str]:
        """Return the directories on which a DRBD device is mounted."""
        if not os.path.exists(f"{self._top}/proc/drbd"):
            return []
        drbd_prefix = f"{DRBD_MAJOR}:"
        return [mount.directory for mount in read_mounts() if mount.device.startswith(drbd_prefix)]

    def conflicts(self, ip: str) -> list[str]:
        """Return the MAC addresses of other devices that use `ip`: see raftd.ha.address.main."""
        with suppress(OSError):  # the user raftd writes the file
            flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK
            with open(os.open(f"{self._top}/run/raftd-address/{ip}", flags), "rb", 0) as file:
                return _MAC.findall((file.read(180) or b"").decode(errors="replace"))
        return []

    # ---- systemd's state in /run. Reading it needs no process, so it can be polled often.

    def guarded(self) -> set[str]:
        top, guard = f"{self._top}/run/systemd/generator", f"zz-raftd-{self._name}.conf"
        return {each[:-2] for each in names_in(top) if os.path.exists(f"{top}/{each}/{guard}")}

    def generation(self) -> int:
        """Return a number that changes whenever systemd is reloaded."""
        with suppress(OSError):
            return os.stat(f"{self._top}/run/systemd/generator").st_ctime_ns
        return 0

    def started(self) -> set[str]:
        """Return the units that have run a process and have not stopped since."""
        names = names_in(f"{self._top}/run/systemd/units")
        return {each.removeprefix(_INVOCATION) for each in names if each.startswith(_INVOCATION)}

    def invocation(self, unit: str) -> str:
        """Return the unit's invocation ID, which is new at each start. Return an empty string for a
        unit that is not in `started`."""
        with suppress(OSError):
            return os.readlink(f"{self._top}/run/systemd/units/{_INVOCATION}{unit}")
        return ""

    def runs_earlier_release(self, units: Collection[str] = ()) -> bool:
        """Return whether one of the units has been running since before this version."""
        return any(0 < self._start_ns(each) < _INSTALLED_NS for each in units)

    def _start_ns(self, unit: str) -> int:
        with suppress(OSError):
            return os.lstat(f"{self._top}/run/systemd/units/{_INVOCATION}{unit}").st_mtime_ns
        return 0

    def hints(self) -> dict[str, set[str]]:
        """Scan the unit files, and map each unit to the units that may be its parts or triggers.

        These are only candidates, which systemd must confirm. ALIAS and NEEDS_A_PATH form
        additional keys."""
        found: dict[str, set[str]] = {}
        for directory in _UNIT_FILES:
            for entry in names_in(top := f"{self._top}{directory}"):
                unit, path = entry.removesuffix(".d"), f"{top}/{entry}"
                if not unit.endswith((".service", ".slice", *TRIGGERS)):
                    continue
                paths = [path] if unit == entry else [f"{path}/{each}" for each in names_in(path)]
                text = "\n".join(map(text_of, paths))
                named = " ".join(_NAMES_A_UNIT.findall(text)).split()
                named += [ALIAS + each for each in " ".join(_ALIASES.findall(text)).split()]
                if unit.endswith(TRIGGERS):
                    named.append(f"{unit.rpartition('.')[0]}.service")
                if _NEEDS_A_PATH.search(text):
                    named.append(NEEDS_A_PATH)
                for each in named:
                    found.setdefault(each, set()).add(unit)
        return found

    def _create_directory(self) -> None:
        if not os.path.isdir(self._saved):
            os.makedirs(self._saved, exist_ok=True)
            os.chmod(self._saved, 0o755)  # noqa: S103 - for `raftctl units show`

    def _replace(self, path: str, text: str, *, sync: bool) -> None:
        self._create_directory()
        replace_file(path, text.encode(), 0o644, sync=sync)


def _addresses_in(members: Sequence[SetUnit]) -> set[str]:
    return {address_of(each.name) for each in members} - {""}


def _is_agent(unit: str) -> bool:
    return unit.startswith(AGENT) and unit.endswith(".service")
