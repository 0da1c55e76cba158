"""The files that `raftctl units add` writes for the elected unit NAME.

/etc/raftd/units/NAME.toml                   The settings. Only root can read them.
/etc/systemd/system/NAME                     The target that groups addresses without a service.
/etc/systemd/system/UNIT.d/raftd-units.conf  The dependencies of a unit of the set.
/run/raftd-elect/NAME.pending                Exists until systemd and the agent have been reloaded.
/run/raftd-elect/units.lock                  Locked while a command runs.

Each file in /etc begins with two comment lines, which have NAME and a checksum of the other lines.
Any other file, including one that has been edited, is *foreign*: it belongs to the administrator.
debian/raftd.postrm also reads and writes this format.
"""

from __future__ import annotations

import fcntl
import hashlib
import json
import os
import re
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, NoReturn

from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure, refuse
from raftd.ha.base.plain_files import replace_file, sync_directory, text_of
from raftd.ha.local import files, settings
from raftd.ha.provision.directives import Directive, parse, started_units

_LOCK_S = 60.0
_DROP_IN = "raftd-units.conf"


class OwnFiles:
    """The files of one elected unit. Methods that write raise Failure."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._units = Path(f"{files.TOP}/etc/systemd/system")
        self._heading = f"# Written by `raftctl units add` for {name}.\n"
        self.settings = Path(settings.path_of(name))
        self.target = self._units / name
        self.pending = Path(f"{files.TOP}/run/raftd-elect/{name}.pending")
        self.permit = Path(f"{files.TOP}/run/raftd-elect/{name}")
        """The agent writes this file. The guard lets the set start while the file is not empty."""

    def drop_in(self, unit: str) -> Path:
        """Return the path of the generated drop-in for a unit of the set."""
        return self._units / f"{unit}.d" / _DROP_IN

    def main_file(self, *, is_group: bool) -> Path:
        """Return the file that makes the elected unit start its addresses and triggers."""
        return self.target if is_group else self.drop_in(self._name)

    def found(self) -> dict[Path, str]:
        """Return the text of each unedited file of this set, without its two comment lines."""
        drop_ins_of_all_sets = sorted(self._units.glob(f"*.d/{_DROP_IN}"))
        bodies = {}
        for path in (*drop_ins_of_all_sets, self.target, self.settings):
            if not path.is_file() or path.is_symlink():
                continue
            text = text_of(str(path))
            body = text.split("\n", 2)[-1]
            if text == self._signed(body):
                bodies[path] = body
        return bodies

    def drop_ins(self) -> dict[str, list[Directive]]:
        """Return the directives of each unedited drop-in, by the name of its unit."""
        drop_ins = {}
        for path, body in self.found().items():
            if path.name == _DROP_IN:
                unit = path.parent.name.removesuffix(".d")
                drop_ins[unit] = parse(body)
        return drop_ins

    def directives(self, path: Path) -> list[Directive]:
        """Return the directives of a target or drop-in, or none if it is foreign or missing."""
        return parse(self.found().get(path, ""))

    def listed(self, path: Path) -> list[str]:
        """Return the addresses and triggers that an unedited file starts."""
        return started_units(self.directives(path))

    def is_foreign(self, path: Path) -> bool:
        """Return whether the path exists, but is not an unedited file of this set."""
        return os.path.lexists(path) and path not in self.found()

    def other_starters(self, address: str) -> dict[Path, str]:
        """Map each foreign file or link that makes a unit start the unit `address` to that unit.

        This searches the directories of unit files, because systemd does not report the file that
        a dependency comes from, and does not know the units that it has not loaded."""
        pattern = re.compile(rf"(?m)^\s*(Requires|BindsTo|Wants|Upholds)\s*=.*{re.escape(address)}")
        own_files = self.found()

        def starts_address(path: Path) -> bool:
            if not path.is_file() or path in own_files:
                return False
            text = text_of(str(path)).replace("\\\n", " ")  # A backslash continues the line.
            return pattern.search(text) is not None

        starters = {}
        for top in ("etc", "run", "lib"):
            directory = Path(f"{files.TOP}/{top}/systemd/system")
            for unit_file in (*directory.glob("*.service"), *directory.glob("*.target")):
                if starts_address(unit_file):
                    starters[unit_file] = unit_file.name
            for drop_in in directory.glob("*.d/*.conf"):
                if starts_address(drop_in):
                    starters[drop_in] = drop_in.parent.stem
            for link in directory.glob(f"*/{address}"):  # as in UNIT.wants/ and UNIT.requires/
                starters[link] = link.parent.stem
        return starters

    def write(self, path: Path, body: str) -> None:
        """Replace a file atomically and durably, and add the two comment lines. Only root can
        read the settings file, because a command or a URL can contain a password."""
        mode = 0o600 if path == self.settings else 0o644
        try:
            if not path.parent.is_dir():
                path.parent.mkdir(parents=True)
                path.parent.chmod(0o755)
                sync_directory(str(path.parent.parent))
            replace_file(str(path), self._signed(body).encode(), mode, sync=True)
        except OSError as error:
            raise Failure(f"cannot write {path}: {error.strerror}") from None

    def delete(self, path: Path) -> None:
        """Delete a file if it exists. Also delete the directory of a drop-in if it is empty."""
        try:
            path.unlink(missing_ok=True)
        except OSError as error:
            raise Failure(f"cannot delete {path}: {error.strerror}") from None
        if path.name == _DROP_IN:
            with suppress(OSError):  # the directory contains other files
                path.parent.rmdir()

    def _signed(self, body: str) -> str:
        """Return `body` after the two comment lines that mark a file as generated and unedited."""
        checksum = hashlib.sha256(body.encode()).hexdigest()[:8]
        notice = f"# If you edit this file, raftctl no longer changes or deletes it ({checksum}).\n"
        return self._heading + notice + body

    @contextmanager
    def changing(self) -> Iterator[None]:
        """Record that changes are under way, so that a repeated command completes them. The
        `pending` file is deleted only if the block raises no exception."""
        self.pending.touch()
        try:
            yield
        except Failure as failure:
            failure.add_note("The command is incomplete. Correct the problem, and run it again.")
            raise
        except KeyboardInterrupt:
            raise Failure("the command is incomplete: run it again", ExitCode.INTERRUPTED) from None
        self.pending.unlink()


def refuse_foreign(path: Path | str, difference: str) -> NoReturn:
    """Refuse a request that would need a change to an administrator's file."""
    refuse(
        f"{path} {difference}, and raftctl does not overwrite a file that was written or edited by"
        " hand: edit the file, omit the option, or move the file away and run"
        " `raftctl units add --replace` with all options"
    )


def as_toml(table: Mapping[str, Any]) -> str:
    """Format settings as TOML. A nested table becomes a section, and must be the last item."""
    text = ""
    for key, value in table.items():
        if isinstance(value, dict):
            text += f"\n[{key}]\n{as_toml(value)}"
        else:
            # JSON's values are valid TOML, except that TOML also needs an escape for DEL.
            literal = json.dumps(value, ensure_ascii=False).replace("\x7f", "\\u007f")
            text += f"{key} = {literal}\n"
    return text


@contextmanager
def locked() -> Iterator[None]:
    """Let one command at a time change this host's sets. Raises Failure if the user is not root, or
    if another command keeps the lock for a minute."""
    if os.geteuid() != 0:
        raise Failure(
            "only root can add, change and remove units: use sudo", ExitCode.NOT_PERMITTED
        )
    directory = Path(f"{files.TOP}/run/raftd-elect")
    directory.mkdir(0o755, parents=True, exist_ok=True)
    give_up_at = time.monotonic() + _LOCK_S
    descriptor = os.open(directory / "units.lock", os.O_RDONLY | os.O_CREAT, 0o600)
    with os.fdopen(descriptor, "rb") as lock:  # Closing the file releases the lock.
        while True:
            with suppress(BlockingIOError):
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                break
            if time.monotonic() >= give_up_at:
                refuse("another `raftctl units` command is changing this host: try again later")
            time.sleep(0.1)
        yield
