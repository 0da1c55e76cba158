"""`HostSetup`: what a host has, and what another host needs to get the same."""

from __future__ import annotations

from typing import NamedTuple

BACKUP = "raftd-backup@$node"
NODE_OPTION = "--node=$node"
"""In these two, `$node` stands for the node of the host on which the script runs."""


class File(NamedTuple):
    """A file that the administrator has written."""

    path: str
    content: bytes
    mode: int = 0o644
    owner: str = "root:root"


class Link(NamedTuple):
    path: str
    target: str


class Need(NamedTuple):
    """Something that the administrator must bring. `need` in the script checks each `kind`."""

    kind: str
    name: str
    source: str = ""
    """Where it comes from, such as "package nginx", if that is known."""


class OwnName(NamedTuple):
    """The setting or file `place` contains `name`, which is a name or address of the host."""

    place: str
    name: str


class CronLine(NamedTuple):
    path: str
    line: str


class Job(NamedTuple):
    unit: str
    command: tuple[str, ...]
    """The command that installs the job, or nothing if `files` call `raftctl once` themselves."""
    files: tuple[File | Link, ...] = ()


class Set(NamedTuple):
    unit: str
    command: tuple[str, ...]
    files: tuple[File | Link, ...] = ()
    disabled: tuple[str, ...] = ()
    """The members that must be disabled before the files are written."""
    triggers: tuple[str, ...] = ()
    """The triggers that start with the set. `command` takes over those that are enabled."""


class HostSetup(NamedTuple):
    needs: tuple[Need, ...] = ()
    own_names: tuple[OwnName, ...] = ()
    files: tuple[File | Link, ...] = ()
    """The drop-ins of raftd's own units."""
    watchdogs: tuple[str, ...] = ()
    jobs: tuple[Job, ...] = ()
    sets: tuple[Set, ...] = ()
    enabled: tuple[str, ...] = ()
    """The timers and other units that are enabled last."""
    cron_lines: tuple[CronLine, ...] = ()
    notes: tuple[str, ...] = ()
    """A sentence for everything else that the script does not repeat."""
