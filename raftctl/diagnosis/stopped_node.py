"""Diagnoses a node on this host that does not respond.

The node's files are checked with the daemon's own tools, `raftd check-config` and `raftd inspect`.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from shlex import quote

from raftd.client.discovery import VARIABLE
from raftd.findings import Finding
from raftd.free_space import NO_INODES, lacks_inodes
from raftd.ha.base import formats
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.cluster import discovery
from raftd.ha.cluster.connection import NodeConnection
from raftd.ha.cluster.findings import is_critical, make
from raftd.ha.systemd import services

SYSTEM_DIRECTORY = Path("/etc/raftd")
_UNKNOWN = "in an unknown state"
_TIMEOUT_S = 60
_FULL_BYTES = 16 << 20


def configurations(connection: NodeConnection) -> list[Path]:
    """Return the configuration files of the nodes that the command line can refer to.

    The list is empty if a socket was specified, because a socket does not identify a file."""
    if connection.socket or (not connection.node and os.environ.get(VARIABLE)):
        return []
    own = Path(os.environ.get("XDG_CONFIG_HOME") or os.path.expanduser("~/.config"), "raftd")  # noqa: PTH111 - it never raises
    files: list[Path] = []
    for directory in (SYSTEM_DIRECTORY, own):
        with suppress(OSError):
            files += sorted(directory.glob(f"{connection.node or '*'}.toml"))
    return files


def examine(file: Path, failure: Failure) -> Iterator[Finding]:
    """Yield findings about the node that `file` configures, with causes before their effects.

    `failure` is the error from the attempt to call the node."""
    name, file = file.stem, file.absolute()
    unit = f"raftd@{name}"
    try:
        state = services.state(unit) if file.parent == SYSTEM_DIRECTORY else ""
        result = services.state(unit, "Result") if state == "failed" else ""
    except Failure as problem:
        yield make("not-checked", name, str(problem), f"systemctl status {quote(unit)}")
        state, result = _UNKNOWN, ""
    if failure.code == ExitCode.NO_QUORUM or state == "active":
        cause = (
            f"the process exists, but does not respond on its socket: {failure}. It may be frozen,"
            " overloaded or blocked on disk I/O, but it may also still be voting. Before you run"
            f" `systemctl restart {quote(unit)}`, check with `raftctl status` on another member"
            f" that {name} is unreachable or safe to stop"
        )
        yield make("node-silent", name, cause, f"systemctl status {quote(unit)}")
        return
    # Reading the data directory locks it, which would make a concurrent start fail.
    reads_data = state not in {"activating", "deactivating", _UNKNOWN}
    file_findings = list(_files(name, file, reads_data=reads_data))
    yield from file_findings
    if any(finding.code == "node-down" for finding in file_findings):
        return
    if state == "inactive":
        cause, command = f"{unit} is stopped", f"systemctl start {quote(unit)}"
    elif state:
        cause, command = f"{unit} is {state}", f"journalctl -e -u {quote(unit)}"
        if state == "failed":
            cause = f"{unit} has failed ({result})"
            # A restart would fail again if the files have a problem.
            if not any(map(is_critical, file_findings)):
                command = f"systemctl restart {quote(unit)}"
        if line := services.last_line(unit):
            cause += f"; last log line: {line}"
    else:
        cause, command = "the node is not running", f"raftd run --config {quote(str(file))}"
    yield make("node-down", name, cause, command)


def _files(name: str, file: Path, *, reads_data: bool) -> Iterator[Finding]:
    try:
        if file.parent == SYSTEM_DIRECTORY and os.geteuid() != 0:
            yield make("not-checked", name, "only root can check its files", "sudo raftctl doctor")
            return
        status, shown, error = _raftd("check-config", file)
        if status:
            yield make("config-invalid", name, error, f"editor {quote(str(file))}")
            return
        rows = (line.partition(" ") for line in shown.splitlines())
        settings = {key: value.strip() for key, _, value in rows}
        directory = Path(settings["data_dir"])
        if "own_keys" in settings and not (directory / "keys").exists():
            place = settings.get("advertise", "").removeprefix("tls+tcp://")
            cause = (
                f"the node's key is missing from {directory}. Check that its disk is mounted. If"
                " the data is lost and the other members can write, run"
                f" `raftctl members remove {name}` and `raftctl members add {name} {place}` on"
                " another member, and `raftd join` here"
            )
            yield make("data-lost", name, cause, f"ls -la {quote(str(directory))}")
        elif directory.exists():
            yield from _data(name, directory, reads_data=reads_data)
            if "own_keys" not in settings and discovery.has_only_key(str(directory)):
                # Starting this node could create a separate cluster.
                cause = "the node has no data, because its setup was refused or interrupted"
                advice = "Repeat `raftd join` with a valid token, or `raftd init` if you used that"
                yield make("node-down", name, f"{cause}. {advice}", "raftd join --help")
    except (OSError, subprocess.TimeoutExpired) as problem:
        cause = f"its files could not be checked: {problem}"
        yield make("not-checked", name, cause, f"raftd check-config {quote(str(file))}")


def _data(name: str, directory: Path, *, reads_data: bool) -> Iterator[Finding]:
    path = quote(str(directory))
    if lacks_inodes(directory):
        yield make("disk-full", name, f"its file system has almost {NO_INODES}", f"df -i {path}")
    elif (free := shutil.disk_usage(directory).free) < _FULL_BYTES:
        cause = f"its disk has only {formats.size(free)} free"
        yield make("disk-full", name, cause, f"df -h {path}")
    is_empty = all(entry.name == "lock" for entry in directory.iterdir())
    if reads_data and not is_empty and not discovery.has_only_key(str(directory)):
        status, _, error = _raftd("inspect", directory)
        if status == os.EX_DATAERR:
            yield make("data-damaged", name, error, f"raftd inspect {path}")
        elif status:
            yield make("not-checked", name, error, f"raftd inspect {path}")


def _raftd(command: str, path: Path) -> tuple[int, str, str]:
    """Run `raftd COMMAND PATH`. Return its exit status, its output, and its errors as one line."""
    places = (Path(sys.argv[0]).absolute().parent, os.environ.get("PATH", os.defpath), "/usr/sbin")
    program = shutil.which("raftd", path=os.pathsep.join(map(str, places))) or "raftd"
    done = subprocess.run(  # noqa: S603 - our own
        [program, command, path],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        errors="replace",
        timeout=_TIMEOUT_S,
        check=False,
    )
    return done.returncode, done.stdout, "; ".join(done.stderr.splitlines())
