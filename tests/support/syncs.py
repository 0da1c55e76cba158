"""`Syncs` tells which real files and directories a power cut could still change."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path

import pytest

_CHANGES = ("link", "pwrite", "rename")
_IGNORED = ("lock", "kv.db", "kv.db-shm", "kv.db-wal", "state")
"""The lock need not be durable, and SQLite syncs its files without calling Python."""


class Syncs:
    """Replaces fsync and fdatasync by a record of the synced content. Everything that is already
    below `root` counts as synced.

    `before_change` is called before each link, pwrite and rename, with the call's name and the
    path of the existing file."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, root: Path) -> None:
        self._root = root
        self._synced = {path.stat().st_ino: _content(path) for path in self._paths()}
        self.before_change: Callable[[str, Path], object] = lambda call, path: None
        for name in ("fsync", "fdatasync"):
            monkeypatch.setattr(os, name, self._sync)
        for name in _CHANGES:
            monkeypatch.setattr(os, name, self._announced(name, getattr(os, name)))

    def unsynced(self) -> set[Path]:
        """Return the files whose bytes, and the directories whose names, are not durable."""
        return {path for path in self._paths() if not self.is_synced(path)}

    def is_synced(self, path: Path) -> bool:
        content = _content(path)
        synced = self._synced.get(path.stat().st_ino)
        if synced is None:
            return not content
        return synced == content

    def _paths(self) -> list[Path]:
        return [self._root, *(path for path in self._root.rglob("*") if path.name not in _IGNORED)]

    def _sync(self, handle: int) -> None:
        self._synced[os.fstat(handle).st_ino] = _content(_path_of(handle))

    def _announced(self, name, call):
        def announced(file, *arguments, **options):
            path = _path_of(file).readlink() if isinstance(file, int) else Path(file)
            if path.name not in _IGNORED or name != "pwrite":
                self.before_change(name, path)
            return call(file, *arguments, **options)

        return announced


def _path_of(handle: int) -> Path:
    return Path(f"/proc/self/fd/{handle}")


def _content(path: Path) -> bytes | dict[str, int]:
    if not path.is_dir():
        return path.read_bytes()
    with os.scandir(path) as children:
        return {child.name: child.inode() for child in children if child.name != "lock"}
