"""`HostFiles`: reads what systemd, udev and raftd's other daemons have put on this host.

systemd publishes a part of its state in /run. Reading that needs no process, so the agent can poll
it often. An invocation is one run of a unit, from its start to its stop.

The agent uses /run/systemd/units to detect that a unit has started or stopped. The alternative,
`systemctl start --wait`, would run the unit's one-shot dependencies again and would require D-Bus.
"""

# ruff: noqa: PTH110, PTH115
# Path.exists raises for some errors, and Path.readlink is too slow for a frequent poll.

from __future__ import annotations

import os
import re
import stat
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from raftd.ha.base.mount_table import read_mounts
from raftd.ha.base.plain_files import DRBD_MAJOR, names_in, text_of
from raftd.ha.fence.files import FenceFiles
from raftd.ha.systemd.unit import TRIGGERS, disk_of
from raftd.ha.systemd.unit_set import ALIAS, BIND_MOUNTS, NEEDS_A_PATH

PERMANENT_UNITS = "/etc/systemd/system"
RUNTIME_UNITS = "/run/systemd/system"
_PACKAGED_UNITS = "/lib/systemd/system"
_GENERATED_UNITS = "/run/systemd/generator"
_NAMES_A_UNIT = re.compile(r"^\s*(?:PartOf|Unit|Service)\s*=(.*)", re.MULTILINE)
_ALIASES = re.compile(r"^\s*Alias\s*=(.*)", re.MULTILINE)
_NEEDS_A_PATH = re.compile(
    r"^\s*(?:RequiresMountsFor|(?:Working|Root|State|Cache|Logs)Directory)\s*=|\.mount\b",
    re.MULTILINE,
)
_BINDS = re.compile(r"^\s*(?:Options|Type)\s*=\s*(?:.*,)?r?bind\s*(?:,|$)", re.MULTILINE)
_SEARCH_PATH = ("/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin")
"""The directories in which systemd looks for a program that has no absolute path."""
_MAC = re.compile(r"(?:[0-9a-f]{2}:){5}[0-9a-f]{2}")
_INVOCATION = "invocation:"
"""The prefix of the link that systemd keeps in /run/systemd/units for each started unit."""


class HostFiles(FenceFiles):
    """The part of `Files` that only reads. `_name` is the elected unit, and `_top` is a prefix for
    paths, which is empty except in tests."""

    def machine_id(self) -> str:
        return text_of(f"{self._top}/etc/machine-id").strip() or "unknown"

    # ---- programs, devices and addresses

    def is_missing(self, program: str, elsewhere: Sequence[str]) -> bool:
        """Return whether a unit's program is certainly missing. Nothing is assumed about the
        directories in `elsewhere`, whose content may be different when the unit starts."""
        if program.startswith("/"):
            paths = [program]
        else:
            paths = [f"{directory}/{program}" for directory in _SEARCH_PATH]
        unknown = tuple(f"{directory}/" for directory in elsewhere)
        if any(path.startswith(unknown) or os.path.exists(path) for path in paths):
            return False
        # A broken link may point into one of those directories.
        return not any(os.path.realpath(path).startswith(unknown) for path in paths)

    def lacks_device(self, path: str) -> bool:
        """Return whether systemd would wait for a device, because the device is missing or not
        ready. This does not open the device."""
        path = path.replace("/sys/subsystem/net/devices/", "/sys/class/net/")
        if not path.startswith(("/dev/", "/sys/class/", "/sys/devices/")):
            return False  # The name is an alias that only systemd knows.
        try:
            status = Path(f"{self._top}{path}").stat()
        except OSError:
            return True
        kind = "b" if stat.S_ISBLK(status.st_mode) else "c"
        number = f"{os.major(status.st_rdev)}:{os.minor(status.st_rdev)}"
        # udev marks devices that exist but are unusable, such as an incomplete RAID array.
        properties = text_of(f"{self._top}/run/udev/data/{kind}{number}").splitlines()
        return "E:SYSTEMD_READY=0" in properties

    def disk(self, unit: str) -> tuple[str, str]:
        """Return the state of the copy behind raftd-disk@NAME (see raftd.workloads.disks), and a
        description. The replica daemon writes both on one line, which is valid only while that
        daemon is running."""
        name = disk_of(unit)
        line = text_of(f"{self._top}/run/raftd-disk/{name}.state").strip()
        state, _, description = line.partition(" ")
        if not state or not self.invocation(f"raftd-replica@{name}.service"):
            return "unknown", f"the replica daemon raftd-replica@{name} is not running"
        return state, description

    def drbd_mounts(self) -> list[str]:
        """Return the directories on which a DRBD device is mounted. Raises Unreadable."""
        if not os.path.exists(f"{self._top}/proc/drbd"):
            return []
        drbd_prefix = f"{DRBD_MAJOR}:"
        return [mount.directory for mount in read_mounts() if mount.device.startswith(drbd_prefix)]

    def conflicts(self, ip: str) -> list[str]:
        """Return the MAC addresses of other devices that use `ip`, as the address process has
        recorded them (see raftd.ha.address.main)."""
        # The unprivileged user raftd writes the file. It could be a link or a FIFO, and could have
        # any size and content.
        flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK
        with suppress(OSError):
            descriptor = os.open(f"{self._top}/run/raftd-address/{ip}", flags)
            with os.fdopen(descriptor, "rb", buffering=0) as file:
                data = file.read(180) or b""  # The result is None if the read would block.
            return _MAC.findall(data.decode(errors="replace"))
        return []

    # ---- systemd's state in /run

    def guarded(self) -> set[str]:
        """Return the units for which raftd's generator has created this set's start guard."""
        generated = f"{self._top}/run/systemd/generator"
        guard = f"zz-raftd-{self._name}.conf"
        return {
            directory.removesuffix(".d")
            for directory in names_in(generated)
            if os.path.exists(f"{generated}/{directory}/{guard}")
        }

    def generation(self) -> int:
        """Return a number that changes whenever systemd is reloaded."""
        with suppress(OSError):
            return Path(f"{self._top}{_GENERATED_UNITS}").stat().st_ctime_ns
        return 0

    def started(self) -> set[str]:
        """Return the units that have run a process and have not stopped since."""
        links = names_in(f"{self._top}/run/systemd/units")
        return {link.removeprefix(_INVOCATION) for link in links if link.startswith(_INVOCATION)}

    def invocation(self, unit: str) -> str:
        """Return the unit's invocation ID, which is new at each start. Return an empty string for a
        unit that is not in `started`."""
        with suppress(OSError):
            return os.readlink(f"{self._top}/run/systemd/units/{_INVOCATION}{unit}")
        return ""

    # ---- unit files

    def hints(self) -> dict[str, set[str]]:
        """Scan the unit files, and map each unit to the units that may be its parts or triggers.

        systemd knows the dependencies only of the units that it has loaded, so the discovery of a
        set needs these candidates, which systemd must confirm. `_hint_keys` lists all kinds of
        keys."""
        units_by_key: dict[str, set[str]] = {}
        for directory in (PERMANENT_UNITS, RUNTIME_UNITS, _PACKAGED_UNITS):
            for entry in names_in(f"{self._top}{directory}"):
                unit = entry.removesuffix(".d")
                if not unit.endswith((".service", ".slice", *TRIGGERS)):
                    continue
                text = _unit_text(f"{self._top}{directory}/{entry}")
                for key in _hint_keys(unit, text):
                    units_by_key.setdefault(key, set()).add(unit)
        units_by_key[BIND_MOUNTS] = self._bind_mounts()
        return units_by_key

    def _bind_mounts(self) -> set[str]:
        """Return the mounts that a unit file or fstab defines as bind mounts."""
        texts: dict[str, str] = {}
        for directory in (_PACKAGED_UNITS, _GENERATED_UNITS, RUNTIME_UNITS, PERMANENT_UNITS):
            for entry in names_in(f"{self._top}{directory}"):
                if entry.endswith((".mount", ".mount.d")):  # A later directory takes precedence.
                    texts[entry] = _unit_text(f"{self._top}{directory}/{entry}")
        return {entry.removesuffix(".d") for entry, text in texts.items() if _BINDS.search(text)}


def _unit_text(path: str) -> str:
    """Return the text of a unit file, or that of all files in a drop-in directory (UNIT.d)."""
    if path.endswith(".d"):
        return "\n".join(text_of(f"{path}/{name}") for name in names_in(path))
    return text_of(path)


def _hint_keys(unit: str, text: str) -> list[str]:
    """Return the keys under which `hints` lists the unit whose file has this text. They are:

    * each unit in its PartOf=, Unit= or Service=;
    * ALIAS followed by each of its aliases;
    * for a socket, timer or path, the service of the same name, which it starts by default;
    * NEEDS_A_PATH, if the unit may need a mount."""
    keys = []
    for value in _NAMES_A_UNIT.findall(text):
        keys += value.split()
    for value in _ALIASES.findall(text):
        keys += [ALIAS + alias for alias in value.split()]
    if unit.endswith(TRIGGERS):
        stem = unit.rpartition(".")[0]
        keys.append(f"{stem}.service")
    if _NEEDS_A_PATH.search(text):
        keys.append(NEEDS_A_PATH)
    return keys
