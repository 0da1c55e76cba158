"""Finds the latest membership of a stopped node, and checks that the node still has its key."""

from __future__ import annotations

from raftd.node.keys.keyring import KeyStore
from raftd.offline.stopped import Stopped
from raftd.raft.configuration import Configuration
from raftd.storage.errors import DirectoryDamaged, DirectoryMismatch
from raftd.storage.opening import DirectoryContents


def newest(loaded: DirectoryContents) -> Configuration:
    found = loaded.recovery.log.configurations
    if found and loaded.recovery.restart_at is None:
        return found[-1][1]
    return loaded.snapshot.configuration


def require_key(stopped: Stopped, loaded: DirectoryContents) -> None:
    """Raise DirectoryMismatch if the node has lost its key, which no repair can restore."""
    store = KeyStore(stopped.path, stopped.files)
    members = newest(loaded)
    try:
        if store.load().key is not None or not members.keys or members.with_authority:
            return
        reason = "the file is missing"
    except DirectoryDamaged as error:
        reason = error.reason
    raise DirectoryMismatch(
        store.path,
        f"{reason}, so this node has no key; remove the member and add it again, or run"
        " `raftd recover` if the cluster has permanently lost its quorum",
    )
