"""The files that `raftctl units add` writes for the elected unit NAME.

/etc/raftd/units/NAME.toml                   The settings.
/etc/systemd/system/NAME                     The target that groups addresses without a service.
/etc/systemd/system/UNIT.d/raftd-units.conf  The dependencies of a unit of the set.
/run/raftd-elect/NAME.pending                Exists until systemd and the agent have been reloaded.
/run/raftd-elect/units.lock                  Locked while a command runs.

Each file in /etc begins with two comment lines, which have NAME and a checksum of the other lines.
Any other file, including one that has been edited, belongs to the administrator.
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
from typing import Any

from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure, refuse
from raftd.ha.base.plain_files import replace_file, sync_directory, text_of
from raftd.ha.local import files, settings

_LOCK_S = 60.0
_DROP_IN = "raftd-units.conf"


class OwnFiles:
    """The files of one elected unit. Methods that write raise Failure."""

    def __init__(self, name: str) -> None:
        self._units = Path(f"{files.TOP}/etc/systemd/system")
        self._heading = f"# Written by `raftctl units add` for {name}.\n"
        self.settings = Path(settings.path_of(name))
        self.target = self._units / name
        self.pending = Path(f"{files.TOP}/run/raftd-elect/{name}.pending")

    def drop_in(self, unit: str) -> Path:
        return self._units / f"{unit}.d" / _DROP_IN

    def found(self) -> dict[Path, str]:
        """Return the text of each unedited file, without its two comment lines."""
        paths = [*sorted(self._units.glob(f"*.d/{_DROP_IN}")), self.target, self.settings]
        texts = {p: text_of(str(p)) for p in paths if p.is_file() and not p.is_symlink()}
        bodies = {path: text.split("\n", 2)[-1] for path, text in texts.items()}
        return {path: body for path, body in bodies.items() if texts[path] == self._signed(body)}

    def listed(self, path: Path) -> list[str]:
        """Return the addresses and triggers that an unedited file starts."""
        return re.findall(r"(?m)^(?:Requires|Wants)=(.+)", self.found().get(path, ""))

    def is_foreign(self, path: Path) -> bool:
        return os.path.lexists(path) and path not in self.found()

    def other_starters(self, address: str) -> dict[Path, str]:
        """Return the administrator's files and links that make a unit start this address, each
        with that unit. systemd neither names such files, nor knows the units it has not loaded."""
        line = re.compile(rf"(?m)^\s*(Requires|BindsTo|Wants|Upholds)\s*=.*{re.escape(address)}")
        own, found = self.found(), {}
        for top in (Path(f"{files.TOP}/{each}/systemd/system") for each in ("etc", "run", "lib")):
            for path in (*top.glob("*.service"), *top.glob("*.target"), *top.glob("*.d/*.conf")):
                text = text_of(str(path)) if path.is_file() and path not in own else ""
                if line.search(text.replace("\\\n", " ")):
                    found[path] = path.name if path.parent == top else path.parent.stem
            found |= {path: path.parent.stem for path in top.glob(f"*/{address}")}
        return found

    def write(self, path: Path, body: str) -> None:
        """Replace a file atomically and durably. Only root can read a command or a query."""
        is_secret = re.search(r"(?m)^(command =|notify =|http = .*\?)", body) is not None
        mode = 0o600 if is_secret else 0o644
        try:
            if not path.parent.is_dir():
                path.parent.mkdir(parents=True)
                path.parent.chmod(0o755)
                sync_directory(str(path.parent.parent))
            replace_file(str(path), self._signed(body).encode(), mode, sync=True)
        except OSError as error:
            raise Failure(f"cannot write {path}: {error.strerror}") from None

    def delete(self, path: Path) -> None:
        try:
            path.unlink(missing_ok=True)
        except OSError as error:
            raise Failure(f"cannot delete {path}: {error.strerror}") from None
        if path.name == _DROP_IN:
            with suppress(OSError):  # the directory contains other files
                path.parent.rmdir()

    def _signed(self, body: str) -> str:
        checksum = hashlib.sha256(body.encode()).hexdigest()[:8]
        notice = f"# If you edit this file, raftctl no longer changes or deletes it ({checksum}).\n"
        return self._heading + notice + body

    @contextmanager
    def changing(self) -> Iterator[None]:
        """Record that changes are under way, so that a repeated command completes them."""
        self.pending.touch()
        try:
            yield
        except Failure as failure:
            failure.add_note("The command is incomplete. Correct the problem, and run it again.")
            raise
        except KeyboardInterrupt:
            raise Failure("the command is incomplete: run it again", ExitCode.INTERRUPTED) from None
        self.pending.unlink()


def as_toml(table: Mapping[str, Any]) -> str:
    """Format settings. JSON's values are valid TOML, except for the character DEL."""
    return "".join(
        f"\n[{key}]\n{as_toml(value)}"
        if isinstance(value, dict)
        else f"{key} = {json.dumps(value, ensure_ascii=False)}\n".replace("\x7f", "\\u007f")
        for key, value in table.items()
    )


@contextmanager
def locked() -> Iterator[None]:
    """Let one command at a time change this host's sets. Raises Failure."""
    if os.geteuid() != 0:
        raise Failure(
            "only root can add, change and remove units: use sudo", ExitCode.NOT_PERMITTED
        )
    directory = Path(f"{files.TOP}/run/raftd-elect")
    directory.mkdir(0o755, parents=True, exist_ok=True)
    give_up_at = time.monotonic() + _LOCK_S
    with os.fdopen(
        os.open(directory / "units.lock", os.O_RDONLY | os.O_CREAT, 0o600), "rb"
    ) as lock:
        while True:
            with suppress(BlockingIOError):
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                break
            if time.monotonic() >= give_up_at:
                refuse("another `raftctl units` command is changing this host: try again later")
            time.sleep(0.1)
        yield
