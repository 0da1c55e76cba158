"""Installs and removes the drop-in that makes systemd run a service once for the whole cluster.

systemd starts the service if `raftctl once` exits with 0. It silently skips the service if the
status is 1 to 254, even if raftctl has been removed. A shell therefore converts every status other
than 0 and NOT_DUE into 255, which makes the service fail.
"""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from raftd.ha.base import programs
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.plain_files import text_of
from raftd.ha.base.programs import RELOAD_S
from raftd.ha.systemd import properties
from raftd.ha.systemd.unit import check_loaded
from raftd.workloads.host_records import job_in

_PATH = "/etc/systemd/system/{}.d/raftd-once.conf"
_TEXT = """\
# Written by `raftctl once --install {unit}`. To remove it, use --uninstall.
[Unit]
After=raftd-nodes.target

[Service]
# After {not_due}, the job is skipped, because it has run. 255 is for all errors: the service fails.
ExecCondition=+/bin/sh -c "{command} || exit $$(($$? == {not_due} ? {not_due} : 255))"
ExecStopPost=-+{command} --ended
"""


class DropInEdit(NamedTuple):
    """What `install` or `uninstall` did, or would do without `dry_run`."""

    path: Path
    changed: bool
    job: str | None = None
    """The job that a removed drop-in named."""


def install(unit: str, words: Sequence[str], *, dry_run: bool) -> DropInEdit:
    """Write the drop-in unless it is in effect. The command `words` decides whether `unit` runs."""
    for word in words:
        if not word.isprintable() or {*word} & {*"\"'\\"}:
            message = f"cannot write {word!r} into a unit file: use a path without quotes,"
            raise Failure(f"{message} backslashes and control characters", ExitCode.USAGE)
    check_loaded(unit, properties.value(unit, "LoadState"))
    path = Path(_PATH.format(unit))
    command = shlex.join(words).replace("%", "%%").replace("$", "$$")
    text = _TEXT.format(unit=unit, command=command, not_due=int(ExitCode.NOT_DUE))
    if _is_in_effect(unit, path, text):
        return DropInEdit(path, changed=False)
    if dry_run:
        return DropInEdit(path, changed=True)
    try:
        if not path.parent.is_dir():
            path.parent.mkdir(parents=True, exist_ok=True)
            path.parent.chmod(0o755)
        path.write_text(text)
        path.chmod(0o644)  # The node reports a host that lacks the file.
    except OSError as error:
        raise _cannot("write", path, error) from None
    programs.run("systemctl", "daemon-reload", timeout_s=RELOAD_S)
    return DropInEdit(path, changed=True)


def _is_in_effect(unit: str, path: Path, text: str) -> bool:
    try:
        if path.read_text(errors="replace") != text:
            return False
    except FileNotFoundError:
        return False
    except OSError as error:
        raise _cannot("read", path, error) from None
    # An earlier command may have been interrupted before it reloaded systemd.
    return properties.value(unit, "NeedDaemonReload") != "yes"


def uninstall(unit: str, *, dry_run: bool) -> DropInEdit:
    """Remove the drop-in if it exists."""
    path = Path(_PATH.format(unit))
    try:
        text = path.read_text(errors="replace")
        if not dry_run:
            path.unlink()
    except FileNotFoundError:
        return DropInEdit(path, changed=False)
    except OSError as error:
        raise _cannot("remove", path, error) from None
    if not dry_run:
        with suppress(OSError):  # the directory contains other files
            path.parent.rmdir()
        programs.run("systemctl", "daemon-reload", timeout_s=RELOAD_S)
    return DropInEdit(path, changed=True, job=job_in(text))


def units_of(job: str) -> list[str]:
    """Return the services on this host whose drop-in names the job."""
    pattern = Path(_PATH.format("*"))
    paths = pattern.parent.parent.glob(f"*.d/{pattern.name}")
    folders = [path.parent.name for path in paths if job_in(text_of(str(path))) == job]
    return sorted(folder.removesuffix(".d") for folder in folders)


def job_of(unit: str) -> str | None:
    """Return the job that the service's drop-in names, or None if it has no drop-in."""
    return job_in(text_of(_PATH.format(unit)))


def _cannot(do: str, path: Path, error: OSError) -> Failure:
    message = f"cannot {do} {path}: {error.strerror}"
    if isinstance(error, PermissionError):
        return Failure(f"{message}; use sudo", ExitCode.NOT_PERMITTED)
    return Failure(message)
