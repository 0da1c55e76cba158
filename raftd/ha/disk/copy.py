"""`Copy`: this host's copy of a disk. It reads DRBD's state without starting a process.

/etc/raftd/disks/NAME.json      The fields of `Copy`, together with those of its record.
/etc/raftd/disks/NAME.cleared   Exists once the files under the mount point have been moved aside.
/etc/raftd/disks/NAME.links     The accepted targets of links that leave the disk, one per line.
/etc/raftd/disks/NAME.unreadable  The device failed as the source of a resync. The file has the
                                number of the first bad 4 KiB block, or -1 until that is known.
/run/raftd-disk/NAME.stalled    The backing device seems to hang.
/run/raftd-disk/NAME.state      For the agent: see `Files.disk` in raftd.ha.local.files.
/run/raftd-disk/NAME.lock       Locked while a process changes DRBD's state.
/run/raftd-disk/NAME.diverged   DRBD has detected a split-brain.
/run/raftd-disk/NAME.abandoned  An up-to-date disk was detached to end a freeze.
/run/raftd-disk/NAME.intact     That disk has been attached again: see `View.intact`.
"""

# ruff: noqa: PTH103, PTH110, PTH120, PTH123 - writes stall while a handler loads pathlib

from __future__ import annotations

import fcntl
import json
import os
import re
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple

from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.plain_files import names_in, numbers_in, remove, replace_file, text_of
from raftd.ha.disk.clock import Clock
from raftd.workloads import disk_rules as rules
from raftd.workloads import stored_json
from raftd.workloads.disk_rules import View
from raftd.workloads.disks import Record, decode_record

SAVED, RUN, STATUS, SYS = "/etc/raftd/disks", "/run/raftd-disk", "/proc/drbd", "/sys"
_CONNECTED = ("Connected", "Sync", "StartingSync", "PausedSync", "WFBitMap", "WFSync", "Verify")


class Copy(NamedTuple):
    name: str = ""
    node: str = ""
    socket: str = ""
    device: str = ""
    """The backing device, as the administrator specified it."""
    minor: int = -1
    mount: str = ""
    """The name of the mount unit."""
    record: Record = Record()
    """The record as of `disks add`, without the list of current copies. It is used if the record in
    the store has been lost."""
    stable_device: str = ""
    """The name that `device_names` has found for the device. raftd 0.4 did not save one."""

    @property
    def path(self) -> str:
        """The most reliable name of the backing device."""
        return self.stable_device or self.device

    @property
    def peer(self) -> str:
        return self.record.peer_of(self.node)

    def read_view(self) -> View:
        """Return DRBD's current state of this copy, from /proc/drbd.

        Starting a process instead would prolong a freeze of writes. DRBD 9 would require `drbdsetup
        events2` and a new model of its behavior.
        """
        found = re.match(r"(\w+) ro:(\w+)/\w+ ds:(\w+)/(\w+) . (.)", self._status())
        if found is None:
            return View()
        state, role, disk, peer_disk, io = found.groups()
        if state.startswith(_CONNECTED):
            link = rules.CONNECTED
        elif state == "StandAlone":
            link = rules.STANDALONE
        else:
            link = rules.CONNECTING
        disk = rules.DISKLESS if disk == "Failed" else disk
        return View(link, role == "Primary", disk, peer_disk, io == "s", self.is_marked("intact"))

    def resync_percent(self) -> int:
        found = re.search(r"sync'ed: *(\d+)", self._status())
        return int(found[1]) if found else -1

    def size_bytes(self) -> int:
        return 512 * sum(numbers_in(f"{SYS}/block/drbd{self.minor}/size"))

    def kernel_name(self) -> str:
        """Return the name of the attached device, such as "sda1", or an empty string."""
        return "".join(names_in(f"{SYS}/block/drbd{self.minor}/slaves"))

    def counters(self) -> dict[str, int]:
        return {name: int(value) for name, value in re.findall(r" (\w+):(\d+)", self._status())}

    def unreadable_block(self) -> int | None:
        return next(iter(numbers_in(self.saved("unreadable"))), None)

    def is_resync_paused(self) -> bool:
        """Return whether a connection would endanger this copy. A copy that is not up to date is
        unusable without its peer, so it must connect regardless."""
        view = self.read_view()
        return view.is_good and not view.is_connected and self.unreadable_block() is not None

    def saved(self, suffix: str) -> str:
        return f"{SAVED}/{self.name}.{suffix}"

    def _status(self) -> str:
        return minors().get(self.minor, "")

    def is_marked(self, mark: str) -> bool:
        return os.path.exists(f"{RUN}/{self.name}.{mark}")

    def mark(self, mark: str, text: str = "") -> None:
        write_file(f"{RUN}/{self.name}.{mark}", text)

    def unmark(self, *marks: str) -> None:
        for each in marks:
            remove(f"{RUN}/{self.name}.{each}")

    def save(self) -> None:
        own = self._asdict()
        record = own.pop("record")._replace(cluster="", current=(), copies=self.record.hosts)
        write_file(self.saved("json"), json.dumps(own | record._asdict(), indent=1), 0o600)


def find(name: str) -> Copy | None:
    """Return this host's copy, or None if its settings are missing or invalid."""
    text = text_of(f"{SAVED}/{name}.json")
    own, record = stored_json.valid_fields(Copy, text), decode_record(text)
    own.setdefault("stable_device", "")
    is_complete = len(own) == len(Copy._fields) - 1 and own["name"] == name
    return Copy(**own, record=record) if record and is_complete else None


def load(name: str) -> Copy:
    """Return this host's copy. Raises Failure."""
    if (copy := find(name)) is None:
        raise Failure(
            f"this host has no copy of the disk {name} ({SAVED}/{name}.json is missing or invalid):"
            " `raftctl disks` lists the copies, and `raftctl disks add` sets one up",
            ExitCode.NOT_FOUND,
        )
    return copy


def minors() -> dict[int, str]:
    """Return the kernel's status text for each DRBD device."""
    parts = re.split(r"(?m)^ *(\d+): cs:", text_of(STATUS))
    return dict(zip(map(int, parts[1::2]), parts[2::2], strict=True))


@contextmanager
def locked(name: str, clock: Clock, wait_s: float = 30.0) -> Iterator[int]:
    """Keep other processes from changing DRBD's state, and yield the lock's descriptor. Handlers
    must not take this lock, because its holder may be waiting for them. Raises Failure."""
    os.makedirs(RUN, exist_ok=True)
    end = clock.now() + wait_s
    with open(os.open(f"{RUN}/{name}.lock", os.O_WRONLY | os.O_CREAT, 0o600), "w") as file:
        while True:
            try:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
                break
            except BlockingIOError:
                if clock.now() >= end:
                    message = f"another command is changing {name}: try again when it has finished"
                    raise Failure(message, ExitCode.REFUSED) from None
                clock.sleep(0.1)
        yield file.fileno()


def write_file(path: str, text: str, mode: int = 0o644) -> None:
    """Replace a file atomically and durably. Raises OSError."""
    os.makedirs(os.path.dirname(path), exist_ok=True)
    replace_file(path, os.fsencode(f"{text}\n"), mode, sync=True)
