"""`facts`: reports the data files that a running node has lost, or could not open again.

Call it in a thread. It opens neither the log nor the state.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from pathlib import Path
from shlex import quote

from raftd.config import credentials
from raftd.config.config import Config
from raftd.daemon import next_start
from raftd.findings import Fact
from raftd.http import own_certificate
from raftd.node.keys.keyring import KeyStore
from raftd.state_machine import errors
from raftd.state_machine.sqlite import SqliteState
from raftd.storage import document, losses
from raftd.storage.disk import Disk, StorageFailed
from raftd.storage.files import REAL_FILES

_ON_DISK = REAL_FILES.uncached()
"""For the files that raftd.storage.verification does not cover."""
_FILES = ("lock", "node-id", "peers", "standing", "keys", "hard-state")
_DIRECTORIES = ("", "wal", "snapshots", "state", "sessions")
_RUNBOOK = 'follow "Data files were deleted" in troubleshooting/runbooks.md in raftd\'s manual'
_NEW_CA = (
    "After a restart without the file, etcd clients reject this node until they get the new CA"
    " bundle from `raftctl clients ca`"
)


def facts(
    config: Config, disk: Disk, state: SqliteState, keys: KeyStore, is_serving: bool = True
) -> Iterator[Fact]:
    """Yield a fact for the most serious problem with the data files, if there is one.

    Raises OSError or StorageError if the result is unknown."""
    name = config.name
    authority = disk.path / own_certificate.FILE
    has_authority = config.etcd.is_encrypted and not config.etcd.cert_file
    denied = next(_inaccessible(disk, [authority] if has_authority else []), None)
    lost: list[str] = []
    try:
        lost.extend(disk.losses())
        if keys.keyring.roster is not None:
            stored = KeyStore(disk.path, _ON_DISK)
            lost.extend(losses.of_document(keys.path, lambda: stored.load().roster))
    except (OSError, StorageFailed):
        if not (lost or denied):
            raise
    if lost:
        more = f", and {len(lost) - 1} more" if len(lost) > 1 else ""
        cause = (
            f"the running node has lost data files ({lost[0]}{more}). Do not stop the node, because"
            f" it may have the last copy. Save a backup, and then {_RUNBOOK}"
        )
        yield Fact("data-deleted", cause, "raftctl snapshot save --stale ~/raftd-rescue")
    elif denied is not None:
        yield _denied(disk.path, denied)
    elif (file := state.lost_file()) is not None:
        cause = (
            f"{file} was deleted or replaced. The log is intact, so a restart rebuilds the file."
            " First fix any finding about this node's next start, and check with `raftctl status`"
            " that the other voters form a quorum. Otherwise, writes stop until the node is back"
        )
        yield Fact("data-deleted", cause, f"systemctl restart raftd@{name}")
    elif has_authority and authority.exists():
        for why in losses.of_document(
            authority, lambda: document.read(_ON_DISK, authority, own_certificate.FILE, dict)
        ):
            advice = f"Restore it from a copy, or delete it and run `raftctl restart`. {_NEW_CA}"
            yield next_start.fails(f"{why}. {advice}", f"rm {quote(str(authority))}")
    elif has_authority and is_serving:
        why = f"{authority} is missing. Restore it if you have a copy. {_NEW_CA}"
        yield next_start.unknown(why, "raftctl restart")


def _inaccessible(disk: Disk, more: list[Path]) -> Iterator[Path]:
    """Yield the existing paths that a start would have to use, but could not."""
    top = disk.path
    directories = [top / name for name in _DIRECTORIES]
    files = [top / name for name in _FILES] + more
    files += [top / "wal" / segment.file for segment in disk.segments()]
    snapshot = disk.snapshot_file
    if snapshot is not None:
        files += [snapshot, snapshot.with_suffix(".meta")]
    state_files = errors.files(top / "state/kv.db")
    yield from _without_access(reversed(top.parents), os.X_OK)
    yield from _without_access(directories, os.R_OK | os.W_OK | os.X_OK)
    yield from _without_access([*files, *state_files], os.R_OK | os.W_OK)
    yield from filter(Path.is_symlink, files)


def _without_access(paths: Iterable[Path], mode: int) -> Iterator[Path]:
    for path in paths:
        # The running node may create or delete a file at any moment, and `access` also fails for a
        # missing file. The file must therefore exist both before and after that test.
        if path.exists() and not os.access(path, mode) and path.exists():
            yield path


def _denied(top: Path, path: Path) -> Fact:
    user = credentials.node_user()
    shown = quote(str(top))
    why = f"the user {user} cannot read and write {path}"
    command = f"chown -R {quote(user)}: {shown} && chmod -R u+rwX {shown}"
    if path in top.parents:
        why = f"the user {user} cannot enter {path}"
        command = f"chmod a+x {quote(str(path))}"
    elif path.is_symlink() and not path.is_dir():
        why = f"{path} is a symbolic link; put the file itself there"
        command = f"ls -lR {shown}"
    # At each start, systemd corrects the owner and mode of this one directory.
    if str(path) == os.environ.get("STATE_DIRECTORY"):
        return next_start.unknown(why, command)
    return next_start.fails(why, command)
