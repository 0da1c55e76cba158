"""`BundleFile` keeps the etcd ports' CA bundle in a file, for the clients on this host."""

from __future__ import annotations

import logging
import os
import stat
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import trio

from raftd.api.api import Api
from raftd.api.auth.bundle import authorities
from raftd.api.auth.publishing import TIMEOUT
from raftd.errors import CallFailed
from raftd.findings import Fact
from raftd.node.node import Node
from raftd.storage.files import REAL_FILES

log = logging.getLogger("raftd.daemon")
POLL_S = 2.0
POLL_WITHOUT_PORT_S = 10.0
HUNG_S = 30.0
"""An access to the file that takes longer is reported as a disk that does not respond."""


class BundleFile:
    def __init__(self, node: Node) -> None:
        self._in_thread = node.core.scheduler.in_thread
        self._public = public = os.environ.get("RAFTD_CA_DIRECTORY")
        private = node.core.disk.path / "ca-bundle.pem"
        self._path = Path(public, f"{node.name}.pem") if public else private
        self._error: str | None = None
        self._hung_at = float("inf")
        node.examination.add_source(self._facts)

    async def keep(self, api: Api, has_port: bool) -> None:
        """Update the file until cancelled."""
        while True:
            try:
                with suppress(CallFailed):  # other findings explain why the node cannot read
                    await self._update(api)
                    self._error = None
            except OSError as error:
                level = logging.DEBUG if self._error else logging.WARNING
                self._error = error.strerror or str(error)
                log.log(level, "%s", self._warning())
            self._hung_at = float("inf")
            await trio.sleep(POLL_S if has_port else POLL_WITHOUT_PORT_S)

    def _facts(self) -> Iterator[Fact]:
        if cause := self._warning():
            yield Fact("bundle-file", cause)

    def _warning(self) -> str | None:
        why = "the disk does not respond" if trio.current_time() > self._hung_at else self._error
        if not why:
            return why
        return f"cannot provide the CA bundle for etcd clients in {self._path}: {why}"

    async def _update(self, api: Api) -> None:
        # A node that is behind must not replace a newer file, so a quorum confirms each change.
        for stale in (True, False):
            by_member = await authorities(api.store, api.endpoints, TIMEOUT, stale=stale)
            pem = b"".join(by_member.values())
            self._hung_at = trio.current_time() + HUNG_S
            if not pem or await self._in_thread(self._is_current, pem):
                return
        await self._in_thread(self._write, pem)

    def _is_current(self, pem: bytes) -> bool:
        """Raises OSError if clients could not read the file, or if an update would fail."""
        is_readable = self._path.is_file() and stat.S_IMODE(self._path.stat().st_mode) == 0o644
        if not is_readable or self._path.read_bytes() != pem:
            return False
        if self._public and not self._path.parent.stat().st_mode & stat.S_IXOTH:
            raise OSError("other users cannot enter the directory")
        if not os.access(self._path.parent, os.W_OK):
            raise OSError("the node cannot write to the directory")
        return True

    def _write(self, pem: bytes) -> None:
        new = self._path.with_suffix(".new")
        with new.open("wb") as file:
            new.chmod(0o644)
            file.write(pem)
            file.flush()
            os.fsync(file)
        new.replace(self._path)
        REAL_FILES.fsync_dir(self._path.parent)
