"""Finds the jobs of this host: services with a drop-in, and other callers of `raftctl once`."""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Collection, Iterator

from raftd.ha.base.strict_files import list_names, read_text
from raftd.ha.provision.script.model import NODE_OPTION, CronLine
from raftd.ha.provision.script.unit_files import UNITS, local, settings_in

_CALLS_ONCE = re.compile(r"\braftctl\b.*\sonce\s")
_CRON_DIRECTORIES = (
    *(f"/etc/cron.{name}" for name in ("d", "hourly", "daily", "weekly", "monthly", "yearly")),
    "/var/spool/cron/crontabs",
)


def drop_in_of(unit: str) -> str:
    return f"{UNITS}/{unit}.d/raftd-once.conf"


def services() -> list[str]:
    """Return the services and templates whose files in /etc call `raftctl once`."""
    units = set()
    for entry in list_names(local(UNITS)):
        paths = [local(f"{UNITS}/{entry}")]
        if entry.endswith(".service.d"):
            paths = list(paths[0].glob("*.conf"))
        elif not entry.endswith(".service"):
            continue
        for path in paths:
            text = (read_text(path) or "") if path.is_file() else ""
            commands = [value for key, value in settings_in(text.encode()) if key[:4] == "Exec"]
            if any(map(_CALLS_ONCE.search, commands)):
                units.add(entry.removesuffix(".d"))
    return sorted(units)


def install_command(unit: str, nodes: Collection[str]) -> tuple[str, ...]:
    """Return the command that writes the service's drop-in, or nothing if no command would, because
    the drop-in is missing or edited. `nodes` are this host's nodes."""
    settings = settings_in((read_text(local(drop_in_of(unit))) or "").encode())
    if [key for key, _ in settings] != ["After", "ExecCondition", "ExecStopPost"]:
        return ()
    after, condition, stop = (value for _, value in settings)
    command = stop.removeprefix("-+").removesuffix(" --ended")
    is_unedited = condition.startswith(f'+/bin/sh -c "{command} || exit $$(($$? == ')
    parts = re.fullmatch(r"/usr/bin/raftctl (.*?)once (\S+)((?: --\w+ \w+)+)", command)
    if after != "raftd-nodes.target" or not is_unedited or parts is None:
        return ()
    own_nodes = {f"--node={node}" for node in nodes}
    options = shlex.split(parts[1].replace("%%", "%").replace("$$", "$"))
    options = [NODE_OPTION if option in own_nodes else option for option in options]
    name = [] if parts[2] == unit.removesuffix(".service") else [parts[2]]
    return ("raftctl", *options, "once", *name, "--install", unit, *parts[3].split())


def cron_lines() -> Iterator[CronLine]:
    """Yield the lines in crontabs and cron's scripts that call `raftctl once`."""
    paths = ["/etc/crontab"]
    for directory in _CRON_DIRECTORIES:
        paths += [f"{directory}/{name}" for name in sorted(list_names(local(directory)))]
    for path in paths:
        if not os.path.isfile(local(path)):  # noqa: PTH113 - it never raises
            continue
        for line in (read_text(local(path)) or "").split("\n"):
            if _CALLS_ONCE.search(line) and not line.lstrip().startswith("#"):
                yield CronLine(path, line.strip().replace("\0", ""))
