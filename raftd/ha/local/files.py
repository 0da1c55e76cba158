"""`Files`: the state that the agent of the unit NAME keeps on its host.

/run/raftd-elect/NAME           The permit. Each unit of the set has a drop-in, the guard, with
                                ConditionFileNotEmpty= for it. While this host may run the set, it
                                has the lease and `until` in ms.
/run/raftd-elect/NAME.lease     The agent's lease and its times, for the next process. A newline
                                at its end tells the set's addresses to enforce `until`. There is
                                none in maintenance mode.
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
/etc/raftd/elected/NAME.hold    The lease of a hold on this host.
/etc/raftd/elected/NAME.holder  The node and the cluster ID of a hold on another host.
/etc/raftd/elected/NAME.record  The `RecordCopy` as a JSON object, if the set has data to protect.
/etc/raftd/elected/NAME.settings  The last valid settings, for the next boot. Only root can read it.

These are in /etc because generators run before a separate /var is mounted. A running
agent uses them and the unit files only through `Host.etc`, because their file system may hang.
raftd.ha.fence.files describes the files that the agent shares with the watchdog daemon, and
`HostFiles` reads those of other programs. A hold is the record of maintenance mode.

A reload replaces an agent of the previous release while its set runs, and a rollback does the
reverse. Both releases must therefore understand each of these files.
"""

from __future__ import annotations

import fcntl
import json
import os
import re
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from raftd.ha.base.margins import Margins
from raftd.ha.base.plain_files import (
    numbers_in,
    overwrite,
    remove,
    replace_file,
    sync_directory,
    text_of,
)
from raftd.ha.base.strict_files import Unreadable, list_names, read_text
from raftd.ha.local import settings
from raftd.ha.local.host_files import PERMANENT_UNITS, RUNTIME_UNITS, HostFiles
from raftd.ha.systemd.storage import HELPER, Storage
from raftd.ha.systemd.unit import AGENT, address_of, elected_by
from raftd.ha.systemd.unit_set import SetUnit
from raftd.workloads import stored_json
from raftd.workloads.set_records import RecordCopy

TOP = ""
"""The prefix of all paths, which tests replace."""
_HOLD = re.compile(r"[1-9][0-9]{0,19}\s*")


class SavedLease(NamedTuple):
    """The lease as saved for the next process. `until` is None if the set was not running here."""

    lease: int
    until: float | None
    margins: Margins


class Files(HostFiles):
    """Reads and writes the files of one agent. Methods that write raise OSError. Those that read
    the lease, a hold or a set raise Unreadable.

    `_name` is the elected unit, `_run` is /run/raftd-elect, and `_saved` is /etc/raftd/elected."""

    def __init__(self, name: str, top: str | None = None) -> None:
        super().__init__(name, TOP if top is None else top)
        self._permit = f"{self._run}/{name}"
        self._lease = Path(f"{self._permit}.lease")
        self._hold = self._saved_file("hold")
        self._holder = self._saved_file("holder")
        self._is_held = False
        """Whether maintenance mode suspends the deadline: see `recover_hold` and `mark_held`."""
        self._is_hold_synced = False
        """Whether this process has made the hold file, or its absence, durable."""
        self._addresses: set[str] = set()
        """The set's floating addresses, such as 192.0.2.10-24."""
        with suppress(Unreadable):  # The agent's discovery calls `update_members`.
            self._addresses = _addresses_in(Files.members(self))
        self._linked: set[str] = set()
        """The addresses that this process has linked to its lease since the set was started."""

    def _saved_file(self, suffix: str, name: str | None = None) -> Path:
        """Return the path of a file in /etc/raftd/elected, by default for this agent's unit."""
        return Path(self._saved, f"{name or self._name}.{suffix}")

    # ---- the lease and the permit

    def save_lease(self, saved_lease: SavedLease, *, permits: bool) -> None:
        """Save the lease and its deadline. Open the start guard if `permits`, or else close it."""
        lease, until, margins = saved_lease
        until_ms = 0 if until is None else until * 1000
        ttl_ms = margins.ttl_s * 1000
        stop_ms = -1 if margins.stop_s is None else margins.stop_s * 1000
        if margins.fences:
            overwrite(f"{self._permit}.fenced", b"%20d" % lease)

        # The files are overwritten in place, so their fields have fixed widths.
        record = b"%20d %20d %6d %6d" % (lease, until_ms, ttl_ms, stop_ms)
        # The newline tells the set's addresses to enforce the deadline.
        end = b"" if until is None or self._is_held else b"\n"
        overwrite(f"{self._permit}.lease", record + end)
        self._link(set() if until is None else self._addresses)

        permit = b"%20d %20d" % (lease, until_ms) if permits else b""
        overwrite(self._permit, permit)

    def _link(self, addresses: set[str]) -> None:
        """Point the deadline link of each of these addresses to this agent's lease file, and let
        the address processes read that file. Addresses from the previous call are skipped."""
        for address in addresses - self._linked:
            self._lease.chmod(0o644)
            # Renaming a new link replaces any existing link atomically.
            new_link = Path(f"{self._permit}.link")
            new_link.unlink(missing_ok=True)
            new_link.symlink_to(self._lease.name)
            new_link.replace(f"{self._run}/{address}.deadline")
        self._linked = addresses

    def _unlink(self, addresses: set[str]) -> None:
        """Remove the deadline links of these addresses, unless another set has taken them over."""
        for address in addresses:
            link = Path(self._run, f"{address}.deadline")
            with suppress(OSError):
                if link.readlink().name == self._lease.name:
                    link.unlink()

    def load_lease(self) -> SavedLease | None:
        """Return the lease that `save_lease` has saved, or None."""
        record = read_text(self._lease) or ""
        try:
            lease, until_ms, ttl_ms, stop_ms = map(int, record.split())
        except ValueError:  # The file is missing, or its first write has failed.
            return None

        until = None if until_ms == 0 else until_ms / 1000
        stop_s = None if stop_ms < 0 else stop_ms / 1000
        fences = numbers_in(f"{self._permit}.fenced") == [lease]
        return SavedLease(lease, until, Margins(ttl_ms / 1000, stop_s, fences))

    def has_deadline(self) -> bool:
        """Return whether the saved lease shows that the set may be running here, and is not in
        maintenance mode."""
        record = read_text(self._lease) or ""
        return record.endswith("\n")

    def permits(self) -> bool:
        """Return whether the permit has a lease and a deadline, so that the set may run here."""
        return len(numbers_in(self._permit)) == 2

    def register(self) -> None:
        """Record that an agent manages the set."""
        overwrite(f"{self._permit}.agent", b"")

    def is_registered(self) -> bool:
        return self._name in self.registered()

    def retire(self) -> bool:
        """Clean up when the agent exits. Return whether the unit is still elected on this host.

        In maintenance mode, all state is kept for the next agent. Otherwise, the lease is
        forgotten. The set itself is forgotten only if its agent is no longer enabled."""
        remove(f"{self._permit}.agent")
        if self._is_held:
            return True
        self._unlink(self._addresses)
        for suffix in ("lease", "fenced", "settings", "check", "preflight", "history"):
            remove(f"{self._permit}.{suffix}")

        try:
            is_elected = self._name in self.elected()
        except Unreadable:
            is_elected = True  # The start guard must stay closed.
        if is_elected:
            # The copy of the last valid settings must not outlive the settings file.
            if not os.path.lexists(settings.path_of(self._name)):
                with suppress(OSError):
                    self._saved_file("settings").unlink()
            return True

        remove(f"{self._permit}.notify")
        for suffix in ("set", "users", "storage", "settings", "holder", "record"):
            with suppress(OSError):  # A leftover file has no effect without an agent.
                self._saved_file(suffix).unlink()
        # The guards stay until systemd is reloaded. Any text in the permit lets the units start.
        overwrite(self._permit, b"unelected\n")
        return False

    def state(self, kind: str) -> str:
        """Return the text of `save_state`, or an empty string. `kind` is the file's suffix."""
        return text_of(f"{self._permit}.{kind}")

    def save_state(self, kind: str, text: str) -> None:
        """Save a text for the next process. If the text is empty or cannot be written, remove the
        file, so that no outdated text is left."""
        if text and self._publish(f"{self._name}.{kind}", text):
            return
        with suppress(OSError):
            remove(f"{self._permit}.{kind}")

    def saved_settings(self) -> str:
        """Return the text of `save_settings`, or an empty string.

        The settings contain commands that the agent runs, so the file is ignored if another user
        owns it or has access to it."""
        path = self._saved_file("settings")
        with suppress(OSError):
            status = path.stat()
            if status.st_uid == os.geteuid() and not status.st_mode & 0o077:
                return path.read_text(errors="replace")
        return ""

    def save_settings(self, text: str) -> None:
        """Save the last valid settings durably for the next boot, unless they are unchanged."""
        if text != self.saved_settings():
            self._create_directory()
            replace_file(f"{self._saved}/{self._name}.settings", text.encode(), 0o600, sync=True)

    def record_copy(self) -> RecordCopy | None:
        """Return the saved copy of the record. A corrupt or unreadable copy belongs to no cluster,
        so it still shows that the set has run before."""
        try:
            text = read_text(self._saved_file("record"))
        except Unreadable:
            return RecordCopy()
        return None if text is None else stored_json.decode(RecordCopy(), text)

    def save_record_copy(self, copy: RecordCopy | None) -> None:
        """Save the copy durably, or remove it, unless it is unchanged."""
        if copy == self.record_copy():
            return
        path = self._saved_file("record")
        if copy is None:
            path.unlink(missing_ok=True)
        else:
            self._replace(path, json.dumps(copy._asdict()), sync=True)

    def shared_result(self, name: str) -> str:
        """Return the query result that any agent has shared under `name`, or an empty string."""
        return text_of(f"{self._run}/{name}.news")

    def save_shared_result(self, name: str, text: str) -> None:
        """Share a query result with the other agents. If this fails, each makes its own query."""
        self._publish(f"{name}.news", text)

    def _publish(self, file: str, text: str) -> bool:
        """Atomically replace a file in /run that only root can read. Return False on failure."""
        with suppress(OSError):
            replace_file(f"{self._run}/{file}", text.encode(), 0o600, sync=False)
            return True
        return False

    # ---- holds

    def hold(self) -> int | None:
        """Return the lease of the hold on this host, or None outside maintenance mode."""
        text = read_text(self._hold)
        if text is None:
            return None
        if not _HOLD.fullmatch(text):
            raise Unreadable(self._hold, "it is corrupt")
        return int(text)

    def recover_hold(self) -> int | None:
        """Like `hold`, for a new agent process. If there is a hold, the deadline of the addresses
        stays suspended."""
        lease = self.hold()
        self._is_held = lease is not None
        return lease

    def save_hold(self, lease: int | None) -> None:
        """Make the hold durable, or its end if `lease` is None. After a success, a repeated call
        writes nothing."""
        text = None if lease is None else f"{lease}\n"
        if not _has_text(self._hold, text):
            self._is_hold_synced = False
            if text is None:
                self._hold.unlink(missing_ok=True)
            else:
                self._replace(self._hold, text, sync=True)
                self._is_hold_synced = True
        # A removal needs this sync. So does a file that is already as requested, because an
        # earlier call or process may have failed after changing it.
        if not self._is_hold_synced:
            self._create_directory()
            sync_directory(self._saved)
            self._is_hold_synced = True

    def remote_hold(self) -> str:
        """Return the record of a hold on another host, or an empty string."""
        text = read_text(self._holder)
        if text is None:
            return ""
        if not text.strip():
            raise Unreadable(self._holder, "it is corrupt")
        return text.strip()

    def save_remote_hold(self, text: str) -> None:
        """Save the record of a hold on another host, or remove the record if `text` is empty."""
        if text:
            self._replace(self._holder, f"{text}\n", sync=True)
        else:
            self._holder.unlink(missing_ok=True)

    def mark_held(self, *, is_held: bool) -> None:
        """Tell the set's addresses whether maintenance mode suspends their deadline. They learn
        that from the lease file, so it is written again."""
        self._is_held = is_held
        saved_lease = self.load_lease()
        if saved_lease is not None:
            self.save_lease(saved_lease, permits=self.permits())

    # ---- sets

    def members(self, name: str | None = None) -> list[SetUnit]:
        """Return the saved members of a set, or only its elected unit if it was never saved.
        `name` is the elected unit, and defaults to this agent's."""
        name = name or self._name
        text = read_text(self._saved_file("set", name))
        if text is None:
            return [SetUnit(name, "elected")]
        members = []
        for line in text.splitlines():
            fields = line.split(" ")
            if len(fields) == 4:
                unit, role, starts, group = fields
                members.append(SetUnit(unit, role, starts == "1", group))
        return members

    def initial_members(self) -> list[SetUnit]:
        """Like `members`, for a new agent process, which must keep the deadline even if the file is
        unreadable. Its discovery then completes the set, and replaces the file."""
        try:
            return self.members()
        except Unreadable:
            return [SetUnit(self._name, "elected")]

    def other_sets(self) -> dict[str, list[SetUnit]]:
        """Return the saved members of this host's other sets, by their elected units."""
        others = self.elected() - {self._name}
        return {name: self.members(name) for name in sorted(others)}

    def sets_with(self, unit: str) -> list[str]:
        """Return the elected units of this host whose sets contain `unit`."""
        roots = []
        for root in sorted(self.elected()):
            member_names = [member.name for member in self.members(root)]
            if unit in member_names:
                roots.append(root)
        return roots

    def update_members(self, members: Sequence[SetUnit]) -> None:
        """Note the addresses among these members, which the next `save_lease` links to the lease
        file. Remove the links of the addresses that have left the set."""
        previous_addresses = self._addresses
        self._addresses = _addresses_in(members)
        self._unlink(previous_addresses - self._addresses)

    def save(self, members: Sequence[SetUnit], others: dict[str, list[SetUnit]]) -> bool:
        """Save the set, unless it is unchanged. `others` are the other sets against which the
        caller has validated it. Return False if they have changed since, so that the set must be
        validated again."""
        path = self._saved_file("set")
        text = "".join(
            f"{member.name} {member.role} {member.starts:d} {member.group}\n" for member in members
        )
        if text and _has_text(path, text):
            return True
        Path(self._run).mkdir(parents=True, exist_ok=True)
        descriptor = os.open(f"{self._run}/sets.lock", os.O_RDONLY | os.O_CREAT, 0o600)
        with os.fdopen(descriptor, "rb") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if self.other_sets() != others:
                return False
            self._replace(path, text, sync=False)
        return True

    def save_users(self, users: dict[str, str]) -> None:
        """Save the units outside the set that require one of its mounts, each with the kind of its
        guard, unless they are unchanged."""
        path = self._saved_file("users")
        text = "".join(f"{unit} {guard}\n" for unit, guard in users.items())
        if not _has_list(path, text):
            self._replace(path, text, sync=False)

    def storage_units(self, name: str | None = None) -> list[SetUnit]:
        """Return the saved storage helpers and devices that have a set's guard. `name` is the
        elected unit, and defaults to this agent's."""
        text = read_text(self._saved_file("storage", name)) or ""
        units = []
        for line in text.splitlines():
            fields = line.split(" ")
            if len(fields) == 2:
                unit, group = fields
                units.append(SetUnit(unit, HELPER, group=group))
        return units

    def save_storage(self, storage: Storage) -> None:
        """Save the guarded units. Also withdraw other sets' guards from the shared units, because
        the agents of those sets may be stopped."""
        self._save_storage_units(self._name, storage.guarded)
        for other in set(storage.shared.values()):
            kept = [unit for unit in self.storage_units(other) if unit.name not in storage.shared]
            self._save_storage_units(other, kept)

    def _save_storage_units(self, name: str, units: Sequence[SetUnit]) -> None:
        path = self._saved_file("storage", name)
        text = "".join(f"{unit.name} {unit.group}\n" for unit in units)
        if not _has_list(path, text):
            self._replace(path, text, sync=True)

    def registered(self) -> set[str]:
        """Return the units whose agents are running."""
        return _names_with_suffix(self._run, ".agent")

    def elected(self) -> set[str]:
        """Return the units whose agents are enabled, are running or have a hold. The generator
        uses the same rule."""
        units = self.registered()
        units |= _names_with_suffix(self._saved, ".hold")
        units |= self._enabled_in(PERMANENT_UNITS)
        units |= self._enabled_in(RUNTIME_UNITS)
        return units

    def is_enabled(self) -> bool:
        """Whether the agent is enabled permanently, so that the set is guarded at the next boot."""
        return self._name in self._enabled_in(PERMANENT_UNITS)

    def _enabled_in(self, directory: str) -> set[str]:
        """Return the elected units whose agents are enabled in one of systemd's unit directories.
        `systemctl enable` creates links in subdirectories such as multi-user.target.wants."""
        path = Path(f"{self._top}{directory}")
        units: set[str] = set()
        for entry in list_names(path):
            if entry.endswith((".wants", ".requires")):
                links = list_names(path / entry)
                units.update(elected_by(link) for link in links if _is_agent(link))
        return units

    # ---- writing to /etc

    def _create_directory(self) -> None:
        """Create /etc/raftd/elected if it is missing, and let all users read it."""
        directory = Path(self._saved)
        if not directory.is_dir():
            directory.mkdir(parents=True, exist_ok=True)
            directory.chmod(0o755)  # for `raftctl units show`

    def _replace(self, path: Path, text: str, *, sync: bool) -> None:
        """Atomically replace a file in /etc/raftd/elected, and with `sync` also durably."""
        self._create_directory()
        replace_file(str(path), text.encode(), 0o644, sync=sync)


def _has_text(path: Path, text: str | None) -> bool:
    """Return whether a file certainly has this text, or does not exist if `text` is None."""
    try:
        return read_text(path) == text
    except Unreadable:
        return False


def _has_list(path: Path, text: str) -> bool:
    """Like `_has_text`, for a list of units, which needs no file if it is empty."""
    return _has_text(path, text) or (not text and _has_text(path, None))


def _addresses_in(members: Sequence[SetUnit]) -> set[str]:
    """Return the floating addresses among the members, in the form 192.0.2.10-24."""
    addresses = {address_of(member.name) for member in members}
    addresses.discard("")  # That is the result for every other unit.
    return addresses


def _names_with_suffix(directory: str, suffix: str) -> set[str]:
    """Return NAME for each file in the directory that is called NAME followed by `suffix`."""
    files = list_names(Path(directory))
    return {file.removesuffix(suffix) for file in files if file.endswith(suffix)}


def _is_agent(unit: str) -> bool:
    return unit.startswith(AGENT) and unit.endswith(".service")
