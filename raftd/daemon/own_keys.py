"""Loads the keys and the initial members of a node that uses its own key instead of a CA."""

from __future__ import annotations

import msgspec

from raftd.config.config import Config
from raftd.config.credentials import CredentialsError
from raftd.node.keys.keyring import KeyStore
from raftd.raft.configuration import Configuration


def load(config: Config) -> tuple[Config, KeyStore]:
    """Read the node's keys. Return the `effective` configuration too. Raises CredentialsError,
    StorageError."""
    store = KeyStore(config.data_dir)
    store.load()
    return effective(config, store), store


def effective(config: Config, store: KeyStore) -> Config:
    """Drop [tls] if no member needs the CA any more. Raises CredentialsError without a key."""
    keyring = store.keyring
    if keyring.roster is None:
        if config.own_keys:
            raise CredentialsError(
                f"{store.path}: this node has no key; check that {config.data_dir} is mounted. If"
                " the key is lost and the other members can write, then on another member, remove"
                f" {config.name} and add it again, and run `raftd join` here"
            )
    elif keyring.key is not None and not keyring.roster.members.with_authority:
        config = msgspec.structs.replace(config, tls=None)
    return config


def initial(store: KeyStore) -> Configuration | None:
    """Return the members for a new data directory, or None if the node does not have its own key.

    Only the first host knows them: `raftd init --tokens` saved them as a roster with index 0."""
    roster = store.keyring.roster
    if roster is None:
        return None
    return roster.members if roster.index == 0 else Configuration(())
