"""Reads the start commands of a service, and the scripts that they run."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable
from contextlib import suppress
from typing import NamedTuple

from raftd.ha.systemd import properties

_COMMAND = re.compile(
    r"^ExecStart(?:Pre)?=\{ path=(.+?) ; argv\[\]=((?s:.*?)) ; ignore_errors=(yes|no) ;",
    re.MULTILINE,
)
_OTHER_FILES = (
    "RootDirectory",
    "RootImage",
    "ExecSearchPath",
    "BindPaths",
    "BindReadOnlyPaths",
    "MountImages",
    "ExtensionImages",
    "ExtensionDirectories",
)
"""A service with one of these settings does not find its programs where the agent looks."""
_PACKAGED = ("/usr/bin/", "/usr/sbin/", "/usr/lib", "/bin/", "/sbin/", "/lib/")
_SCRIPT_BYTES = 1 << 16


class ServiceCommand(NamedTuple):
    """One ExecStart= or ExecStartPre= command of a service."""

    path: str
    line: str
    may_fail: bool


def show(service: str) -> tuple[str, ...]:
    """Return the systemctl arguments that print a service's commands. Each service needs its own
    call, because a command line can look like the end of a unit's output."""
    return properties.arguments([service], ("Id", "ExecStartPre", "ExecStart", *_OTHER_FILES))


def parse(shown: str) -> list[ServiceCommand]:
    """Parse the output of `show`."""
    return [
        ServiceCommand(path, line, may_fail=ignore_errors == "yes")
        for path, line, ignore_errors in _COMMAND.findall(shown)
    ]


def required_programs(shown: str) -> list[str]:
    """Return the programs that must exist on this host for a service to start."""
    # systemd prints a property that is not set as NAME=, without a value.
    if re.search(rf"^({'|'.join(_OTHER_FILES)})=.", shown, re.MULTILINE):
        return []
    return [command.path for command in parse(shown) if not command.may_fail]


def local_programs(commands: Iterable[ServiceCommand]) -> list[str]:
    """Return the programs that no package has installed, and that may thus be local scripts."""
    paths = [command.path for command in commands if command.path.startswith("/")]
    return [path for path in paths if not path.startswith(_PACKAGED)]


def script(program: str) -> str:
    """Return the beginning of a program if it is a script, and otherwise an empty string."""
    with suppress(OSError):
        file = os.open(program, os.O_RDONLY | os.O_NONBLOCK)
        try:
            if os.pread(file, 2, 0) == b"#!":
                return os.read(file, _SCRIPT_BYTES).decode(errors="replace")
        finally:
            os.close(file)
    return ""
