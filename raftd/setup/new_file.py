"""Writes configuration files for commands, and finds the one that a new installation has.

`write` writes a file only if a node would accept it. `is_trial` recognizes the file that
debian/raftd.postinst makes from etc/node1.toml, with which users can try out a single node.
"""

from __future__ import annotations

import hashlib
import json
import os
import re
import shlex
import shutil
import tempfile
from contextlib import suppress
from itertools import count
from pathlib import Path

import click

from raftd.config import join, places, say
from raftd.config.check_config import load_or_exit
from raftd.config.config import Config, ConfigError, load
from raftd.exit_status import ExitStatus
from raftd.wire import address

_TABLE = re.compile(r"\s*\[\s*(\w+)\s*\]")
_JOIN = re.compile(r"\s*join\s*=")


class NotWritten(Exception):
    """Nothing was written; the message says why, and what to do."""


def text_of(members: dict[str, str], cluster: str, trusted: bool) -> str:
    """Return the configuration for all nodes. It omits `name`, which defaults to the file name."""
    lines = [
        "# Written by `raftd init`. All settings: raftd.toml(5). The members are read at the first",
        "# start of the node. Later, change them with `raftctl members`.",
        "",
    ]
    if cluster:
        lines.append(f"cluster = {json.dumps(cluster, ensure_ascii=False)}")
    if trusted:
        ports = {str(address.parse(url).port) for url in members.values()}
        lines += [
            f"# Anyone who reaches port {' or '.join(sorted(ports))} can read and change all data.",
            "allow_plaintext = true",
        ]
    if any(address.parse(url).is_encrypted for url in members.values()):
        lines.append(
            "# tls+tcp: encrypted, with the files in tls/ beside this one (raftd.toml(5))."
        )
    return with_members("\n".join(lines), members)


def with_members(text: str, members: dict[str, str]) -> str:
    """Return the configuration `text` with these [members] and no `join`, for a new cluster."""
    lines = []
    table = ""
    for line in text.splitlines():
        if header := _TABLE.match(line):
            table = header[1]
        is_setting = line.strip() and not line.lstrip().startswith("#")
        if not is_setting or not (table == "members" or (not table and _JOIN.match(line))):
            lines.append(line)
    lines = ["\n".join(lines).rstrip(), "", "[members]"]
    return "\n".join(
        [*lines, *(f'{join.toml_key(name)} = "{url}"' for name, url in members.items()), ""]
    )


def write(file: Path, text: str, *, force: bool, check_data: bool) -> Config:
    """Write `text` to `file` and report that. If it is not a valid configuration, report why and
    exit. With `check_data`, also refuse if the node has been started before."""
    try:
        done = _write(file, text, force=force, check_data=check_data)
    except NotWritten as kept:
        say.fail(str(kept), ExitStatus.USAGE)
    click.echo(f"{file}  {done}")
    return load_or_exit(file)


def is_trial(file: Path) -> bool:
    """Return whether this is the unmodified file of a new installation, whose last line has the
    SHA-256 of the other lines."""
    try:
        text, _, digest = file.read_bytes().rpartition(b"# ")
    except OSError:
        return False
    return digest.strip() == hashlib.sha256(text).hexdigest().encode()


def is_configured() -> bool:
    """Return whether this host has a configuration besides that of a new installation. If its
    directory cannot be read, it may have one."""
    try:
        return not all(map(is_trial, places.configuration_files()))
    except OSError:
        return True


def remove_trial(chosen: Path | None = None, *, warn: bool = True) -> None:
    """Remove the node1.toml of a new installation if nobody has changed it, its node has no data,
    and this host has another configuration. Keep it if it is the `chosen` one."""
    try:
        file = places.configuration_directory() / "node1.toml"
        is_only = places.configuration_files() == [file]
    except (OSError, places.NoHome):
        return
    is_chosen = chosen is not None and chosen.absolute() == file
    if is_only or is_chosen or not is_trial(file):
        return
    if data := _data(file):
        if warn:
            say.warning(
                "this host still has the example node node1; if no program uses it, disable it with"
                f" `systemctl disable --now raftd@node1`, which keeps its data in {data}"
            )
        return
    with suppress(OSError):
        file.unlink()
        click.echo(f"{file}  removed: it was only the package's example configuration")


def how_to_set_aside(name: str, data: Path) -> str:
    """Explain how to disable a node and move its data to an unused path, and what that costs."""
    paths = (f"{data}.old{number or ''}" for number in count())
    unused = next(path for path in paths if not os.path.lexists(path))
    command = f"systemctl disable --now raftd@{name}; {shlex.join(['mv', str(data), unused])}"
    return (
        f"Without that data, the cluster of {name} loses a member, and possibly its quorum, its"
        " services and the last copy of its keys. First check with `raftctl status` on any other"
        f" members that it can write without {name}, or make sure that it is no longer needed."
        f" Only then run `{command}`, and run this command again."
    )


def _write(file: Path, text: str, *, force: bool, check_data: bool) -> str:
    old = _old(file)
    if old == text:
        return "is up to date"
    if old is not None and not force:
        raise NotWritten(
            f"{file} exists with different content; use --force to replace it, which drops its"
            f" settings and keeps a copy as {file.name}.old"
        )
    if check_data and not force:
        _require_no_data(file)
    try:
        file.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=file.parent, prefix=".init-") as directory:
            new = Path(directory) / file.name
            new.write_text(text, encoding="utf-8")
            new.chmod(0o644)
            try:
                load(new)
            except ConfigError as error:
                raise NotWritten(str(error).replace(f"{new}: ", "")) from None
            if old is not None:
                # The file is copied, so that no interruption leaves the node without its settings.
                copy = shutil.copy2(file, new.with_suffix(".old"))
                Path(copy).replace(file.with_suffix(".toml.old"))
            with new.open("rb") as written:
                os.fsync(written.fileno())
            new.replace(file)
    except OSError as error:
        raise NotWritten(f"cannot write {file}: {error.strerror}") from error
    return "written" if old is None else f"written; the old file is {file.name}.old"


def _old(file: Path) -> str | None:
    """Return the file's content, or None if it is missing or is that of a new installation."""
    if is_trial(file):
        return None
    try:
        return file.read_text(encoding="utf-8", errors="replace")
    except FileNotFoundError:
        return None
    except OSError as error:
        raise NotWritten(f"cannot read {file}: {error.strerror}") from error


def _data(file: Path) -> Path | None:
    """Return the data directory of this configuration's node, if the node has ever been started."""
    directory = places.data_directory(file.stem, system=places.is_system(file))
    try:
        return directory if any(directory.iterdir()) else None
    except OSError:
        return None  # it does not exist, or this user may not see it


def _require_no_data(file: Path) -> None:
    if data := _data(file):
        raise NotWritten(
            f"{file.stem} has data in {data}; grow a single node with `raftd init --tokens`, or"
            " change a cluster's members with `raftctl members`."
            f"\n  {how_to_set_aside(file.stem, data)}"
        )
