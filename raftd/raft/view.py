"""`View`: the part of a server's state that other packages may read.

They change the state only through the methods of `raft.Raft`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Protocol

from raftd.raft.configuration import Configuration
from raftd.raft.log import Entry
from raftd.raft.persistent import SnapshotMetadata
from raftd.raft.progress import Progress
from raftd.raft.state import Role, Settings, Transfer


class LogView(Protocol):
    """The part of `raft.log.Log` that other packages may read."""

    @property
    def base_index(self) -> int: ...

    @property
    def first_index(self) -> int: ...

    @property
    def tail_first_index(self) -> int: ...

    @property
    def last_index(self) -> int: ...

    @property
    def last_term(self) -> int: ...

    def term(self, index: int) -> int | None: ...

    def entry(self, index: int) -> Entry | None: ...

    def slice(self, first: int, max_bytes: int) -> tuple[Entry, ...] | None: ...

    def bytes_above(self, index: int) -> int: ...


class View(Protocol):
    """The fields are explained in `raft.state.State`."""

    @property
    def name(self) -> str: ...

    @property
    def settings(self) -> Settings: ...

    @property
    def current_term(self) -> int: ...

    @property
    def log(self) -> LogView: ...

    @property
    def snapshot(self) -> SnapshotMetadata: ...

    @property
    def persisted_index(self) -> int: ...

    @property
    def commit_index(self) -> int: ...

    @property
    def uncommitted_bytes(self) -> int: ...

    @property
    def leader_commit(self) -> int: ...

    @property
    def role(self) -> Role: ...

    @property
    def leader(self) -> str | None: ...

    @property
    def last_leader_contact(self) -> float: ...

    @property
    def leader_exited_at(self) -> float: ...

    @property
    def term_start_index(self) -> int: ...

    @property
    def promised_index(self) -> int: ...

    @property
    def transfer(self) -> Transfer | None: ...

    @property
    def progress(self) -> Mapping[str, Progress]: ...

    @property
    def snapshot_to_install(self) -> SnapshotMetadata | None: ...

    @property
    def contradiction(self) -> str | None: ...

    # ---- members

    @property
    def configurations(self) -> Sequence[tuple[int, Configuration]]: ...

    @property
    def configuration(self) -> Configuration: ...

    @property
    def committed_configuration(self) -> Configuration: ...

    @property
    def peers(self) -> tuple[str, ...]: ...

    @property
    def is_removed(self) -> bool: ...

    @property
    def is_only_voter(self) -> bool: ...

    def has(self, name: str) -> bool: ...

    def has_leader(self, now: float) -> bool: ...

    def has_removed(self, name: str, membership_index: int) -> bool: ...

    def counts(self, name: str, membership_index: int) -> bool: ...

    def knows(self, name: str, membership_index: int) -> bool: ...
