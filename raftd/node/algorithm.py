"""The Raft algorithm as the rest of the node uses it.

Each call passes on the current time, and schedules the loop (raftd.node.loop) to act on the result
at the end of this turn of the event loop, so that no caller can forget to. An omission would not
make the node incorrect, only mysteriously slow.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from itertools import pairwise

import trio

from raftd.raft.changes import MembershipChange
from raftd.raft.log import Entry, EntryType
from raftd.raft.messages import (
    InstallSnapshotRequest,
    Message,
    RequestVoteRequest,
    TimeoutNowRequest,
)
from raftd.raft.persistent import SnapshotMetadata
from raftd.raft.raft import Raft
from raftd.raft.read_index import Witness
from raftd.raft.update import Update
from raftd.raft.view import View
from raftd.scheduler.scheduler import Call, Scheduler


class Algorithm:
    """A wrapper around `raftd.raft.raft.Raft`, which documents the methods."""

    def __init__(self, raft: Raft, scheduler: Scheduler) -> None:
        self._raft = raft
        self._scheduler = scheduler
        self.state: View = raft.state
        self.act: Call = bool
        """Called when something has changed. The loop sets it once, at startup."""
        self.transfer_term = -1
        """The last term whose leader is known to have started a leadership transfer."""
        self.transfer_reason = ""
        """The reason for this node's last leadership transfer, for raftd.node.events."""
        self._voters_since: dict[int, int] = {}
        """`snapshot_voters_since` for the index of the last snapshot that this node took."""

    def changed(self) -> None:
        """Make the loop act at the end of this turn."""
        self._scheduler.soon(self.act)

    def receive(self, sender: str, message: Message) -> None:
        if type(message) is TimeoutNowRequest:
            self.transfer_term = message.term
        elif type(message) is RequestVoteRequest and message.leadership_transfer:
            self.transfer_term = message.term - 1
        self._raft.receive(trio.current_time(), sender, message)
        self.changed()

    def unanswered(self, peer: str, request_id: int) -> None:
        self._raft.unanswered(trio.current_time(), peer, request_id)
        self.changed()

    def peer_exited(self, peer: str) -> None:
        self._raft.peer_exited(trio.current_time(), peer)
        self.changed()

    def timed_out(self) -> None:
        self._raft.timed_out(trio.current_time())
        self.changed()

    def propose(
        self, payloads: Sequence[bytes], kind: EntryType = EntryType.COMMAND
    ) -> tuple[int, int]:
        """Append entries, and return the first index and the term. Raises NotLeader, Busy."""
        appended = self._raft.propose(trio.current_time(), payloads, kind)
        self.changed()
        return appended

    def change_membership(self, change: MembershipChange) -> tuple[int, int]:
        """Begin the change, and return its index and term. Raises NotLeader, Busy,
        ChangeRefused."""
        appended = self._raft.change_membership(trio.current_time(), change)
        self.changed()
        return appended

    def gate_voter_changes(self, may_proceed: Callable[[], bool]) -> None:
        """Take the automatic steps of a change of voters only if `may_proceed()`."""
        self._raft.may_change_voters = may_proceed

    def removed(self) -> None:
        self._raft.removed(trio.current_time())
        self.changed()

    def rank(self, ranks: Mapping[str, int]) -> None:
        self._raft.rank(ranks)

    def read_index(self, witness: Witness | None, *, needs_index: bool) -> int:
        """Request a read index, and return the ticket for the result. Raises NotLeader."""
        ticket = self._raft.read_index(trio.current_time(), witness, needs_index=needs_index)
        self.changed()
        return ticket

    def hurry(self, follower: str) -> None:
        self._raft.hurry(trio.current_time(), follower)
        self.changed()

    def expect_promise(self, follower: str) -> bool:
        return self._raft.expect_promise(follower)

    def promise(self, follower: str, index: int) -> bool:
        return self._raft.promise(follower, index)

    def promised(self, term: int, index: int) -> None:
        self._raft.promised(term, index)
        self.changed()

    def witness(self) -> Witness:
        return self._raft.witness()

    def transfer_leadership(
        self, target: str | None, reason: str = "transfer", *, resign: bool = False
    ) -> str:
        """Begin a transfer, and return its target. Raises NotLeader, Busy, TransferRefused."""
        target = self._raft.transfer_leadership(trio.current_time(), target, resign=resign)
        self.transfer_reason = reason
        self.changed()
        return target

    def set_may_lead(self, may_lead: bool) -> None:
        self._raft.set_may_lead(trio.current_time(), may_lead)
        self.changed()

    def set_reluctant(self, is_reluctant: bool) -> None:
        self._raft.set_reluctant(trio.current_time(), is_reluctant)
        self.changed()

    def campaign_if_only_voter(self) -> None:
        if self._raft.campaign_if_only_voter(trio.current_time()):
            self.changed()

    def abstain(self, seconds: float) -> None:
        self._raft.abstain(trio.current_time() + seconds)

    def compact(self, index: int) -> None:
        self._raft.compact(index)
        self.changed()

    def snapshot_taken(self, metadata: SnapshotMetadata, compact_index: int) -> None:
        since, known = self.snapshot_voters_since, self.state.configurations
        self._raft.snapshot_taken(trio.current_time(), metadata, compact_index)
        end = self.state.configurations[0][0]
        for (_, old), (index, new) in pairwise(known):
            if index <= end and (old.is_joint or new.is_joint):
                since = index
        self._voters_since = {end: since}
        self.changed()

    @property
    def snapshot_voters_since(self) -> int:
        """The last index in the snapshot at which the voters may have changed. Unless this process
        took the snapshot, that is the snapshot's last index."""
        index = self.state.configurations[0][0]
        return self._voters_since.get(index, index)

    def persisted(self, update: Update) -> None:
        self._raft.persisted(trio.current_time(), update)
        self.changed()

    def entries_read(self, peer: str, entries: Sequence[Entry]) -> None:
        self._raft.entries_read(trio.current_time(), peer, entries)
        self.changed()

    def chunk_written(self, sender: str, request: InstallSnapshotRequest, held: int) -> None:
        self._raft.chunk_written(trio.current_time(), sender, request, held)
        self.changed()

    # ---- for the loop, and for reports

    def take_update(self, *, details: bool) -> Update:
        """Return everything that has changed since the last call. `details` adds debug notes."""
        self._raft.set_details(details)
        return self._raft.take_update()

    def has_quorum(self) -> bool:
        return self._raft.has_quorum(trio.current_time())
