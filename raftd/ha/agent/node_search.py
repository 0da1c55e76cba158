"""Finds the agent's node. A node that was started by hand may have its socket below /tmp, which can
hang and to which any user can write. A system node therefore takes precedence."""

from __future__ import annotations

import os
from contextlib import suppress

from raftd.client import discovery
from raftd.client.errors import NoDaemon, NotAdmitted
from raftd.ha.base.background import Background
from raftd.ha.cluster.discovery import choose

_SEARCH_S = 0.02


def check_choice(node: str | None, socket: str | None) -> None:
    """Raise Failure if several nodes run here and none was chosen. Having no node yet is valid."""
    system = discovery.SYSTEM_DIRECTORY
    with suppress(NoDaemon, NotAdmitted):
        choose(node, socket, [system] if os.path.lexists(system) else _trusted_roots())


def locate(node: str | None, background: Background) -> str:
    """Return the node's socket without waiting for a file system. Raises CallFailed."""
    try:
        return discovery.find(node, roots=[discovery.SYSTEM_DIRECTORY])
    except NoDaemon:
        with suppress(OSError):  # the next call tries again
            return background.attempt(
                lambda: discovery.find(node, roots=_trusted_roots()), _SEARCH_S
            )
        raise


def _trusted_roots() -> list[str]:
    """Return the directories to search. The user's own counts only if the user owns its parent."""
    own = discovery.user_directory()
    with suppress(OSError):
        if os.lstat(own.removesuffix("/raftd")).st_uid == os.geteuid():
            return [discovery.SYSTEM_DIRECTORY, own]
    return [discovery.SYSTEM_DIRECTORY]
