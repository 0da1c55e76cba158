"""Finds the processes of units through /proc and the control groups, without asking systemd.

The files stat, environ and fd of a process wait for its locks, which it can hold while a file
system hangs. `stop_commands` and `users_of` read such files, so they belong in a `Background`.
"""

# ruff: noqa: PTH110, PTH112, PTH115, PTH123
# The agent polls many paths in /proc and /sys, and a Path for each would cost it CPU time.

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
"""How long to wait for the start times of a scope's processes."""
_EXEC_S = 2.0
"""A process that systemd has forked executes its program within this time."""
# The positions of fields in the result of `_status`.
_STATE = 0
_PARENT_PID = 1
_THREAD_COUNT = 17
_START_TICKS = 19


class Groups:
    """The control groups of this host, by paths such as /system.slice/nginx.service."""

    def __init__(self) -> None:
        hybrid = "/sys/fs/cgroup/unified"
        self._top = hybrid if os.path.isdir(hybrid) else "/sys/fs/cgroup"
        self._root = _group(1).rpartition("/init.scope")[0]
        """systemd's own root, which is not empty in a container without a cgroup namespace."""

    def _path(self, group: str) -> str:
        """Return a group's directory, whether or not `group` includes systemd's own root."""
        root_directory = f"{self._top}{self._root}"
        relative = group.removeprefix(self._root)
        if os.path.isdir(root_directory + relative):
            return root_directory + relative
        # systemd escapes some names with an underscore, and which ones depends on its version.
        path = root_directory
        for name in relative.split("/")[1:]:
            escaped = f"{path}/_{name}"
            path = escaped if os.path.isdir(escaped) else f"{path}/{name}"
        return path

    def may_be_populated(self, group: str) -> bool:
        """Return whether a control group has processes, or exists but cannot be read."""
        path = self._path(group)
        return "populated 0" not in text_of(f"{path}/cgroup.events") and os.path.isdir(path)

    def can_see(self, group: str) -> bool:
        """Return whether `group` is not empty, and this host has the cgroup v2 hierarchy."""
        return bool(group) and os.path.exists(f"{self._top}/cgroup.controllers")

    def processes(self, group: str) -> list[int]:
        """Return the PIDs in a control group and its descendants."""
        if not group:
            return []
        pids: list[int] = []
        for directory, _, _ in os.walk(self._path(group)):
            pids.extend(map(int, text_of(f"{directory}/cgroup.procs").split()))
        return [pid for pid in pids if pid != 0]  # A process outside this PID namespace shows as 0.

    def kill(self, group: str) -> None:
        """Kill all processes in a control group. Raises OSError."""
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
        """The control groups of the scopes that belong to the unit."""

    def find(self, group: str, named: Collection[int] = ()) -> list[int]:
        """Return the PIDs of the unit's live processes outside its control group `group`, and
        remember them. `named` are PIDs that systemd has just reported for the unit."""
        inside = set(self._groups.processes(group))
        # Forget the processes that have exited, and the scopes that are empty.
        known = {pid for pid in list(self._known) if self._track(pid)}
        known.update(named)
        self._scopes = {scope for scope in self._scopes if self._groups.processes(scope)}

        family = with_descendants(inside | known)
        outside = family - inside
        outside_groups = {_group(pid) for pid in outside}
        for outside_group in outside_groups - self._scopes:
            if self._owns(outside_group, family):
                self._scopes.add(outside_group)
        for scope in self._scopes:
            outside.update(self._groups.processes(scope))
        candidates = [*named, *outside]
        alive = {pid for pid in candidates if self._track(pid)}
        return sorted(alive - inside)

    def _track(self, pid: int) -> bool:
        """Return whether a process is alive. If it is, keep a pidfd for it, up to a limit."""
        try:
            pidfd = self._known.pop(pid, None) or os.pidfd_open(pid)
        except OSError:  # The process is gone, or no pidfd is available.
            return os.path.exists(f"/proc/{pid}")
        poller = select.poll()
        poller.register(pidfd, select.POLLIN)
        is_alive = not poller.poll(0)  # A pidfd becomes readable when its process exits.
        if is_alive and pidfd < _MAX_DESCRIPTORS:
            self._known[pid] = pidfd
        else:
            os.close(pidfd)
        return is_alive

    def close(self) -> None:
        """Forget all processes, and close their pidfds."""
        while self._known:
            _, pidfd = self._known.popitem()
            os.close(pidfd)

    def _owns(self, group: str, family: set[int]) -> bool:
        """Return whether `group` is a scope whose oldest process is in `family`, the unit's known
        processes. That excludes a login session from which an administrator started the daemon."""
        if not group.endswith(".scope"):
            return False
        pids = self._groups.processes(group)
        if not pids:
            return False
        if family.issuperset(pids):
            return True
        with suppress(OSError):  # After a timeout, the next `find` tries again.
            oldest = self._background.attempt(lambda: _oldest(pids), _SCOPE_S)
            return oldest in family
        return False


def stop_commands(pids: Iterable[int], *, was_empty: bool) -> set[int]:
    """Return the processes of a service's ExecStop= and ExecStopPost=, with their descendants.

    systemd sets $INVOCATION_ID for all commands of a service, and $SERVICE_RESULT only for those
    two: systemd.exec(5). A child of systemd that has neither variable may not have executed its
    program yet, so it counts while it is new. If the service `was_empty` when its stop began, such
    a process counts permanently, because it is a stop command that has cleared its environment."""
    now = time.clock_gettime(time.CLOCK_BOOTTIME)
    ticks_per_s = os.sysconf("SC_CLK_TCK")
    commands = set()
    for pid in pids:
        environment = text_of(f"/proc/{pid}/environ").split("\0")
        variables = {entry.partition("=")[0] for entry in environment}
        fields = _status(pid)
        if "SERVICE_RESULT" in variables:
            commands.add(pid)
            continue
        is_child_of_systemd = bool(fields) and fields[_PARENT_PID] == "1"
        if is_child_of_systemd and "INVOCATION_ID" not in variables:
            started_at = int(fields[_START_TICKS]) / ticks_per_s
            is_new = now < started_at + _EXEC_S
            if is_new or was_empty:
                commands.add(pid)
    return with_descendants(commands)


def users_of(directory: str, ignored_template: str = "") -> list[str]:
    """Return some processes that keep a mount busy, as "bash 4711", without accessing the mount.

    The instances of `ignored_template`, such as "getty@", do not count."""
    users = []
    for pid in filter(str.isdecimal, names_in("/proc")):
        if ignored_template and f"/{ignored_template}" in _group(int(pid)):
            continue
        if _uses(pid, directory):
            command = text_of(f"/proc/{pid}/comm").strip()
            users.append(f"{command} {pid}")
        if len(users) == _MAX_USERS:
            break
    return users


def _uses(pid: str, directory: str) -> bool:
    """Return whether a process has its working directory, its root, its program or an open file
    in `directory`."""
    open_files = [f"fd/{descriptor}" for descriptor in names_in(f"/proc/{pid}/fd")]
    for link in ("cwd", "root", "exe", *open_files):
        path = _target(f"/proc/{pid}/{link}")
        if path == directory or path.startswith(f"{directory}/"):
            return True
    return False


def with_descendants(pids: set[int]) -> set[int]:
    """Return the PIDs, together with those of their children, grandchildren and so on."""
    family = set(pids)
    generation = pids
    while generation:
        children: set[int] = set()
        for pid in generation:
            children |= children_of(pid)
        generation = children - family
        family |= generation
    return family


def children_of(pid: int) -> set[int]:
    """Return the PIDs of a process's children, including zombies."""
    children: set[int] = set()
    for thread in names_in(f"/proc/{pid}/task"):  # Each thread lists its own children.
        children.update(map(int, text_of(f"/proc/{pid}/task/{thread}/children").split()))
    return children


def _status(pid: int) -> list[str]:
    """Return the fields of proc_pid_stat(5) from the state on, or none if the process is gone."""
    # The state follows the program's name, which is in parentheses and can contain any character.
    return text_of(f"/proc/{pid}/stat").rpartition(") ")[2].split()


def _oldest(pids: Iterable[int]) -> int | None:
    """Return the process that started first among those that are alive, or None."""
    births = [(_birth(pid), pid) for pid in pids]
    alive = [(start_ticks, pid) for start_ticks, pid in births if start_ticks]
    if not alive:
        return None
    _, oldest = min(alive)
    return oldest


def _birth(pid: int) -> int | None:
    """Return a process's start time in clock ticks since boot, or None if it has exited."""
    fields = _status(pid)
    if not fields:
        return None
    # The state is that of the main thread, which can be a zombie while other threads still run.
    if fields[_STATE] in {"Z", "X"} and fields[_THREAD_COUNT] == "1":
        return None
    return int(fields[_START_TICKS])


def _group(pid: int) -> str:
    """Return a process's control group in the cgroup v2 hierarchy, or an empty string."""
    for line in text_of(f"/proc/{pid}/cgroup").splitlines():
        if line.startswith("0::"):
            return line.removeprefix("0::")
    return ""


def _target(link: str) -> str:
    """Return the target of a link, or an empty string if it cannot be read."""
    with suppress(OSError):
        return os.readlink(link)
    return ""
