"""`Files`: what the agent of the unit NAME keeps on its host.

/run/raftd-elect/NAME           The permit. Each unit of the set has a drop-in, the guard, with
                                ConditionFileNotEmpty= for it. While this host may run the set, it
                                has the lease and `until` in ms. An agent of raftd 0.1 keeps the
                                same there for its own use, so the guard never blocks one.
/run/raftd-elect/NAME.lease     The agent's lease and its times, for the next process.
/run/raftd-elect/NAME.agent     Exists while an agent looks after the set.
/etc/raftd/elected/NAME.set     A line for each unit: the fields of `Member`. From this, the
                                generator in packaging/ makes the guards, also at boot.
/etc/raftd/elected/NAME.hold    The lease of a hold on this host.

The last two are in /etc because generators run before a separate /var is mounted.
"""

# ruff: noqa: PTH101, PTH103, PTH105, PTH108, PTH110, PTH112, PTH115, PTH116, PTH123, PTH208
# pathlib would cost each agent 0.6 MB

from __future__ import annotations

import fcntl
import os
import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import NamedTuple

from raftctl.elect.unit import AGENT, TRIGGERS, elected_by
from raftctl.elect.unit_set import ALIAS, Member
from raftctl.margins import Margins

TOP = ""
"""All paths begin with this."""
_UNIT_FILES = ("/etc/systemd/system", "/run/systemd/system", "/lib/systemd/system")
_NAMES_A_UNIT = re.compile(r"^\s*(?:PartOf|Unit|Service)\s*=(.*)", re.MULTILINE)
_ALIASES = re.compile(r"^\s*Alias\s*=(.*)", re.MULTILINE)
_INVOCATION = "invocation:"


class Memory(NamedTuple):
    """`until` is None if the agent did not have the lock."""

    lease: int
    until: float | None
    margins: Margins


class Files:
    """Methods that write raise OSError."""

    def __init__(self, name: str, top: str | None = None) -> None:
        self._name = name
        self._top = TOP if top is None else top
        self._run = f"{self._top}/run/raftd-elect"
        self._saved = f"{self._top}/etc/raftd/elected"
        self._permit = f"{self._run}/{name}"
        self._hold = f"{self._saved}/{name}.hold"

    # ---- the lease and the permit

    def remember(self, memory: Memory, *, permits: bool) -> None:
        lease, until, margins = memory
        stop_ms = -1 if margins.stop_s is None else margins.stop_s * 1000
        numbers = (lease, (until or 0) * 1000, margins.ttl_s * 1000, stop_ms)
        _overwrite(f"{self._permit}.lease", b"%20d %20d %6d %6d" % numbers)
        _overwrite(self._permit, b"%20d %20d" % numbers[:2] if permits else b"")

    def recall(self) -> Memory | None:
        own, permit = _numbers(f"{self._permit}.lease"), _numbers(self._permit)
        if len(permit) == 2 and permit[:1] != own[:1]:  # an agent of 0.1 has written it
            return Memory(permit[0], permit[1] / 1000, Margins())
        if len(own) != 4:
            return None
        margins = Margins(own[2] / 1000, None if own[3] < 0 else own[3] / 1000)
        return Memory(own[0], own[1] / 1000 or None, margins)

    def permits(self) -> bool:
        return len(_numbers(self._permit)) == 2

    def register(self) -> None:
        _overwrite(f"{self._permit}.agent", b"")

    def is_registered(self) -> bool:
        return os.path.exists(f"{self._permit}.agent")

    def retire(self) -> bool:
        """The agent ends. Returns whether the unit is still elected on this host."""
        _remove(f"{self._permit}.agent")
        if self.hold() is not None:
            return True
        _remove(f"{self._permit}.lease")
        if self._name in self.elected():
            return True
        with suppress(OSError):  # the file means nothing without an agent
            os.unlink(f"{self._saved}/{self._name}.set")
        _overwrite(self._permit, b"unelected\n")  # the guards stay until systemd is reloaded
        return False

    # ---- holds

    def hold(self) -> int | None:
        return next(iter(_numbers(self._hold)), None)

    def save_hold(self, lease: int | None) -> None:
        if lease is None:
            _remove(self._hold)
        else:
            self._replace(self._hold, f"{lease}\n", sync=True)
        with self._directory() as directory:
            os.fsync(directory)

    # ---- sets

    def members(self, name: str | None = None) -> list[Member]:
        """A set as it was saved. Until then, it has only its elected unit."""
        name = name or self._name
        if not os.path.exists(path := f"{self._saved}/{name}.set"):
            return [Member(name, "elected")]
        rows = [line.split(" ") for line in _read(path).splitlines()]
        return [Member(row[0], row[1], row[2] == "1", row[3]) for row in rows if len(row) == 4]

    def other_sets(self) -> dict[str, list[Member]]:
        return {name: self.members(name) for name in sorted(self.elected() - {self._name})}

    def save(self, members: Sequence[Member], others: dict[str, list[Member]]) -> bool:
        """Returns False, and saves nothing, if `others` are no longer the other sets."""
        path = f"{self._saved}/{self._name}.set"
        text = "".join(f"{m.name} {m.role} {m.starts:d} {m.group}\n" for m in members)
        if text and text == _read(path):
            return True
        with self._directory() as directory:
            fcntl.flock(directory, fcntl.LOCK_EX)
            if self.other_sets() != others:
                return False
            self._replace(path, text, sync=False)  # a slow disk must not delay a holder
        return True

    def elected(self) -> set[str]:
        """The units whose agents are enabled, run or have a hold. The generator finds the same."""
        found = {each[:-6] for each in _list(self._run) if each.endswith(".agent")}
        found |= {each[:-5] for each in _list(self._saved) if each.endswith(".hold")}
        for directory in _UNIT_FILES[:2]:
            for wants in _list(top := f"{self._top}{directory}"):
                if wants.endswith((".wants", ".requires")):
                    found.update(map(elected_by, filter(_is_agent, _list(f"{top}/{wants}"))))
        return found

    def unregistered_agents(self) -> list[str]:
        """Other agents that run but have not registered."""
        names = {each: elected_by(each) for each in self.started() if _is_agent(each)}
        known = {f"{self._name}.agent", *_list(self._run)}
        return sorted(agent for agent, name in names.items() if f"{name}.agent" not in known)

    # ---- what systemd shows in files. This needs no process, so it can be asked often.

    def guarded(self) -> set[str]:
        top, guard = f"{self._top}/run/systemd/generator", f"zz-raftd-{self._name}.conf"
        return {each[:-2] for each in _list(top) if os.path.exists(f"{top}/{each}/{guard}")}

    def generation(self) -> int:
        """This changes when systemd is reloaded."""
        with suppress(OSError):
            return os.stat(f"{self._top}/run/systemd/generator").st_ctime_ns
        return 0

    def started(self) -> set[str]:
        """The units that have run a process and have not stopped since."""
        names = _list(f"{self._top}/run/systemd/units")
        return {each.removeprefix(_INVOCATION) for each in names if each.startswith(_INVOCATION)}

    def invocation(self, unit: str) -> str:
        """This is new at each start. It is empty for a unit that is not in `started`."""
        with suppress(OSError):
            return os.readlink(f"{self._top}/run/systemd/units/{_INVOCATION}{unit}")
        return ""

    def hints(self) -> dict[str, set[str]]:
        """For each unit, those that may be its parts or triggers. systemd has the last word."""
        found: dict[str, set[str]] = {}
        for directory in _UNIT_FILES:
            for entry in _list(top := f"{self._top}{directory}"):
                unit, path = entry.removesuffix(".d"), f"{top}/{entry}"
                if not unit.endswith((".service", *TRIGGERS)):
                    continue
                paths = [path] if unit == entry else [f"{path}/{each}" for each in _list(path)]
                text = "\n".join(map(_read, paths))
                named = " ".join(_NAMES_A_UNIT.findall(text)).split()
                named += [ALIAS + each for each in " ".join(_ALIASES.findall(text)).split()]
                if unit.endswith(TRIGGERS):
                    named.append(f"{unit.rpartition('.')[0]}.service")
                for each in named:
                    found.setdefault(each, set()).add(unit)
        return found

    @contextmanager
    def _directory(self) -> Iterator[int]:
        if not os.path.isdir(self._saved):
            os.makedirs(self._saved, exist_ok=True)
            os.chmod(self._saved, 0o755)  # noqa: S103 - for `raftctl units show`
        directory = os.open(self._saved, os.O_RDONLY)
        try:
            yield directory
        finally:
            os.close(directory)

    def _replace(self, path: str, text: str, *, sync: bool) -> None:
        new = f"{path}.new"
        with self._directory(), open(new, "w") as file:
            os.chmod(new, 0o644)
            print(text, end="", file=file, flush=True)
            if sync:
                os.fsync(file)
        os.replace(new, path)


def _is_agent(unit: str) -> bool:
    return unit.startswith(AGENT) and unit.endswith(".service")


def _overwrite(path: str, data: bytes) -> None:
    """In place, so that the file is never empty in between."""
    file = os.open(path, os.O_WRONLY | os.O_CREAT, 0o600)
    try:
        os.ftruncate(file, os.write(file, data))
    finally:
        os.close(file)


def _read(path: str) -> str:
    with suppress(OSError), open(path, errors="replace") as file:
        return file.read()
    return ""


def _numbers(path: str) -> list[int]:
    with suppress(ValueError):
        return [int(word) for word in _read(path).split()]
    return []


def _list(directory: str) -> list[str]:
    with suppress(OSError):
        return os.listdir(directory)
    return []


def _remove(path: str) -> None:
    with suppress(FileNotFoundError):
        os.unlink(path)
