"""Finds the processes of units through /proc and the control groups, without asking systemd.

The files stat, environ and fd of a process wait for its locks, which it can hold while a file
system hangs. `stop_commands` and `users_of` read such files, so they belong in a `Background`.
"""

# ruff: noqa: PTH110, PTH112, PTH115, PTH123 - pathlib would cost each agent 0.6 MB

from __future__ import annotations

import os
import select
import time
from collections.abc import Collection, Iterable
from contextlib import suppress

from raftd.ha.base.background import Background
from raftd.ha.base.plain_files import names_in, text_of

_MAX_USERS = 3
_MAX_DESCRIPTORS = 512
"""Further escaped processes are found only through their parents and their scopes."""
_SCOPE_S = 0.01
_EXEC_S = 2.0
"""A process that systemd has forked executes its program within this time."""


class Groups:
    """The control groups of this host, by paths such as /system.slice/nginx.service."""

    def __init__(self) -> None:
        hybrid = "/sys/fs/cgroup/unified"
        self._top = hybrid if os.path.isdir(hybrid) else "/sys/fs/cgroup"
        self._root = _group(1).rpartition("/init.scope")[0]
        """systemd's own root, which is not empty in a container without a cgroup namespace."""

    def _path(self, group: str) -> str:
        """Find a group's directory. Which names systemd escapes depends on its version."""
        if os.path.isdir(path := f"{self._top}{self._root}{group.removeprefix(self._root)}"):
            return path
        path = f"{self._top}{self._root}"
        for name in group.removeprefix(self._root).split("/")[1:]:
            path += f"/_{name}" if os.path.isdir(f"{path}/_{name}") else f"/{name}"
        return path

    def may_be_populated(self, group: str) -> bool:
        path = self._path(group)
        return "populated 0" not in text_of(f"{path}/cgroup.events") and os.path.isdir(path)

    def can_see(self, group: str) -> bool:
        return bool(group) and os.path.exists(f"{self._top}/cgroup.controllers")

    def processes(self, group: str) -> list[int]:
        """Return the PIDs in a control group and its descendants."""
        found: list[int] = []
        for directory, _, _ in os.walk(self._path(group)) if group else ():
            found += [pid for pid in map(int, text_of(f"{directory}/cgroup.procs").split()) if pid]
        return found

    def kill(self, group: str) -> None:
        """Kill all processes in a control group. Raises OSError before Linux 5.14."""
        with open(f"{self._path(group)}/cgroup.kill", "w") as file:
            file.write("1")

    def seal(self, group: str, *, is_sealed: bool) -> None:
        """Forbid or allow new control groups below a group. Each container needs one."""
        with suppress(OSError), open(f"{self._path(group)}/cgroup.max.depth", "r+") as file:
            file.write("0" if is_sealed else "max")


class Escaped:
    """Tracks the processes of one unit that have left its control group, as with PAMName=, su or
    `systemd-run --scope`. These are the descendants of its processes, the PIDs that systemd reports
    for it, and all processes in a scope whose oldest process is one of those."""

    def __init__(self, groups: Groups, background: Background) -> None:
        self._groups = groups
        self._background = background
        self._known: dict[int, int] = {}
        """A pidfd for each known process, which is not affected by the reuse of its PID."""
        self._scopes: set[str] = set()

    def find(self, group: str, named: Collection[int] = ()) -> list[int]:
        """Return the escaped PIDs. `named` are PIDs that systemd has just reported for the unit."""
        inside = set(self._groups.processes(group))
        known = set(filter(self._track, list(self._known)))
        known.update(named)
        self._scopes = set(filter(self._groups.processes, self._scopes))
        family = with_descendants(inside | known)
        outside = family - inside
        new = set(map(_group, outside)) - self._scopes
        self._scopes.update(each for each in new if self._owns(each, family))
        for scope in self._scopes:
            outside.update(self._groups.processes(scope))
        return sorted(set(filter(self._track, [*named, *outside])) - inside)

    def _track(self, pid: int) -> bool:
        """Return whether a process is alive, and remember it if it is."""
        try:
            handle = self._known.pop(pid, None) or os.pidfd_open(pid)
        except OSError:
            return os.path.exists(f"/proc/{pid}")
        (exits := select.poll()).register(handle, select.POLLIN)
        if (is_alive := not exits.poll(0)) and handle < _MAX_DESCRIPTORS:
            self._known[pid] = handle
        else:
            os.close(handle)
        return is_alive

    def close(self) -> None:
        while self._known:
            os.close(self._known.popitem()[1])

    def _owns(self, group: str, family: set[int]) -> bool:
        """Return whether `group` is a scope whose oldest process belongs to the unit. That excludes
        a login session in which an administrator has started the daemon."""
        if not group.endswith(".scope"):
            return False
        if family.issuperset(pids := self._groups.processes(group)):
            return bool(pids)
        with suppress(OSError):  # the next `find` tries again
            born = self._background.attempt(lambda: [(_birth(pid), pid) for pid in pids], _SCOPE_S)
            return min((each for each in born if each[0]), default=(0, 0))[1] in family
        return False


def stop_commands(pids: Iterable[int], *, was_empty: bool) -> set[int]:
    """Return the processes of a service's ExecStop= and ExecStopPost=, with their descendants.

    systemd sets $INVOCATION_ID for all commands of a service, and $SERVICE_RESULT only for those
    two: systemd.exec(5). A child of systemd that has neither variable may not have executed its
    program yet, so it counts while it is new. If the service `was_empty` when its stop began, such
    a process counts permanently, because it is a stop command that has cleared its environment."""
    now, ticks_per_s = time.clock_gettime(time.CLOCK_BOOTTIME), os.sysconf("SC_CLK_TCK")
    found = set()
    for pid in pids:
        names = {each.partition("=")[0] for each in text_of(f"/proc/{pid}/environ").split("\0")}
        fields = _status(pid)
        is_unmarked = "INVOCATION_ID" not in names and fields[1:2] == ["1"]
        is_new = bool(fields) and now < int(fields[19]) / ticks_per_s + _EXEC_S
        if "SERVICE_RESULT" in names or (is_unmarked and (is_new or was_empty)):
            found.add(pid)
    return with_descendants(found)


def users_of(directory: str) -> list[str]:
    """Return some processes that keep a mount busy, as "bash 4711", without accessing the mount."""
    found = []
    for pid in filter(str.isdecimal, names_in("/proc")):
        links = ["cwd", "root", "exe", *(f"fd/{each}" for each in names_in(f"/proc/{pid}/fd"))]
        if any(f"{_target(f'/proc/{pid}/{each}')}/".startswith(f"{directory}/") for each in links):
            found.append(f"{text_of(f'/proc/{pid}/comm').strip()} {pid}")
        if len(found) == _MAX_USERS:
            break
    return found


def with_descendants(pids: set[int]) -> set[int]:
    found, new = set(pids), pids
    while new:
        tasks = [
            f"/proc/{pid}/task/{each}" for pid in new for each in names_in(f"/proc/{pid}/task")
        ]
        new = {int(pid) for task in tasks for pid in text_of(f"{task}/children").split()} - found
        found |= new
    return found


def _status(pid: int) -> list[str]:
    """Return the fields of proc_pid_stat(5) from the state on, or none if the process is gone."""
    return text_of(f"/proc/{pid}/stat").rpartition(") ")[2].split()


def _birth(pid: int) -> int | None:
    """Return a process's start time in clock ticks since boot, or None if it has exited."""
    fields = _status(pid)
    has_ended = not fields or (fields[0] in "ZX" and fields[17] == "1")  # no thread is left
    return None if has_ended else int(fields[19])


def _group(pid: int) -> str:
    lines = text_of(f"/proc/{pid}/cgroup").splitlines()
    return next((each.removeprefix("0::") for each in lines if each.startswith("0::")), "")


def _target(link: str) -> str:
    with suppress(OSError):
        return os.readlink(link)
    return ""
