"""The state of one server: the persistent and volatile state of Figure 2, and the next update.

The modules that are named after RPCs work on it. Other packages read it as a `View` (view.py).
"""

from __future__ import annotations

import enum
import math
from collections.abc import Callable
from typing import TYPE_CHECKING

import msgspec

from raftd.raft.configuration import Configuration
from raftd.raft.log import Entry, EntryType, Log
from raftd.raft.messages import Message, Request, Response
from raftd.raft.persistent import HardState, Recovered, SnapshotMetadata
from raftd.raft.progress import Progress
from raftd.raft.update import EntriesWanted, Note, Outgoing, ReadReady, SnapshotChunk

if TYPE_CHECKING:
    from random import Random

Encode = Callable[[int, int, EntryType, bytes], bytes]
"""Encodes index, term, type and payload of an entry as a record."""


class Role(enum.Enum):
    FOLLOWER = "follower"
    PRE_CANDIDATE = "pre-candidate"
    CANDIDATE = "candidate"
    LEADER = "leader"


LEADER = Role.LEADER
"""Used in hot paths: with Python 3.11, each `Role.LEADER` costs 0.1 us."""


class Settings(msgspec.Struct, frozen=True):
    """The algorithm's settings. Times are in seconds, sizes in bytes of encoded records.

    A leader with more than `max_uncommitted_bytes` of uncommitted entries refuses new commands.
    `tail_bytes` limits how many saved and committed entries stay in memory for followers.
    A busy leader holds back for `batch_pause` what no client waits for (pacing.py and
    commit_notice.py). With None, it sends exactly the messages of the paper.
    """

    election_timeout: tuple[float, float] = (1.0, 2.0)
    heartbeat_interval: float = 0.1
    max_append_bytes: int = 1 << 20
    max_in_flight: int = 2
    max_uncommitted_bytes: int = 64 << 20
    tail_bytes: int = 16 << 20
    snapshot_chunk_bytes: int = 256 << 10
    batch_pause: float | None = 0.015


NO_ROUND = 2**63
"""The `required_id` of a read whose heartbeats are not sent yet. No response has such an id."""


class PendingRead(msgspec.Struct, gc=False):
    """A ReadIndex request. It may be answered when the entry `index` is applied and a majority has
    responded to request `required_id` or a later one, which proves that this server still led after
    the read arrived."""

    ticket: int
    index: int
    required_id: int = NO_ROUND
    witness: str = ""
    """A follower that need not respond: see read_index.py."""
    promised: int = 0
    """The highest promise when the read arrived."""


class Transfer:
    """A leadership transfer (thesis 3.10). It ends at `deadline` at the latest. Until then, the
    leader accepts no proposals."""

    __slots__ = ("deadline", "resign", "sent", "target")

    def __init__(self, target: str, deadline: float, *, resign: bool) -> None:
        self.target = target
        self.deadline = deadline
        self.resign = resign
        self.sent = False


class Pacing(msgspec.Struct):
    """A leader's state for delaying messages that can wait: see pacing.py and commit_notice.py."""

    for_entries: tuple[str, ...] = ()
    for_reads: tuple[str, ...] = ()
    """The preferred followers; empty until a majority has responded."""
    committed_at: float | None = None
    """When the whole log became committed. None while it has uncommitted entries."""
    pause: float = 0.0
    """Seconds to wait for another write before a commit is announced."""
    deadline: float = math.inf
    """When the next delayed message is due."""


class State:
    """The complete state of one server. Times are monotonic seconds."""

    def __init__(  # noqa: PLR0915 - one for each field
        self,
        name: str,
        recovered: Recovered,
        settings: Settings,
        random: Random,
        encode: Encode,
        commit_index: int,
        membership_index: int = 0,
    ) -> None:
        self.name = name
        self.membership_index = membership_index
        """The index of the entry that admitted this server, or 0 for an initial member."""
        self.settings = settings
        self.random = random
        self.encode = encode
        # persistent
        self.current_term = recovered.hard_state.current_term
        self.voted_for = recovered.hard_state.voted_for
        self.snapshot = recovered.snapshot
        self.log = Log(
            recovered.base_index,
            recovered.base_term,
            recovered.last_index,
            recovered.term_runs,
            recovered.tail,
        )
        self.configurations: list[tuple[int, Configuration]] = [
            (recovered.snapshot.last_included_index, recovered.snapshot.configuration),
            *recovered.configurations,
        ]
        # the part of it that is saved
        self.persisted_hard_state = recovered.hard_state
        self.persisted_index = recovered.last_index
        self.truncations = 0
        """How often entries were truncated. Saving an update confirms its entries only if this has
        not changed since the update."""
        # volatile
        self.role = Role.FOLLOWER
        self.leader: str | None = None
        self.commit_index = max(commit_index, recovered.snapshot.last_included_index)
        self.last_leader_contact = -math.inf
        self.leader_exited_at = -math.inf
        """When this server last forgot a leader because its process seemed to have exited."""
        self.election_deadline = -math.inf
        self.leader_commit = 0
        """The commit index in the leader's last request. This server may lack those entries."""
        self.may_lead = True
        self.is_reluctant = False
        """It campaigns only after all willing voters have had their turn."""
        self.abstains_until = -math.inf
        """It starts no election before this time, unless it has heard from a leader meanwhile."""
        self.told_removed = False
        """A member has said that this server was removed."""
        self.contradiction: str | None = None
        """Describes an entry of a leader that differs from a committed entry of this server."""
        self.promise = (0, 0)
        """Term and index of the newest promise that this server has got: see promises.py."""
        # candidates
        self.votes: dict[str, bool] = {}
        self.yielded_term = -1
        """The last term in which this server has let another one go first."""
        self.missed_voters: set[str] = set()
        """The voters whose pre-vote request has failed, and is repeated at `repeat_deadline`."""
        self.repeat_deadline = math.inf
        # leaders
        self.ranks: dict[str, int] = {}
        """Preferences for a successor: rank 0 is never chosen, and the default is 1."""
        self.progress: dict[str, Progress] = {}
        self.term_start_index = 0
        self.promised_index = 0
        """The highest promise of this term."""
        self.heartbeat_deadline = math.inf
        self.quorum_deadline = math.inf
        self.pacing = Pacing()
        self.reads: list[PendingRead] = []
        self.transfer: Transfer | None = None
        self.next_request_id = 1
        # the next update
        self.given_index = recovered.last_index
        """The last entry that an update has already handed out to be saved."""
        self.given_hard_state = self._hard_state = recovered.hard_state
        self.messages: list[Outgoing] = []
        self.messages_after_save: list[Outgoing] = []
        self.snapshot_to_install: SnapshotMetadata | None = None
        self.reads_ready: list[ReadReady] = []
        self.entries_wanted: list[EntriesWanted] = []
        self.snapshot_chunks: list[SnapshotChunk] = []
        self.notes: list[Note] = []
        self.has_details = True
        """Whether updates contain notes of level debug."""

    @property
    def hard_state(self) -> HardState:
        saved = self._hard_state
        if saved.current_term != self.current_term or saved.voted_for != self.voted_for:
            saved = self._hard_state = HardState(self.current_term, self.voted_for)
        return saved

    @property
    def uncommitted_bytes(self) -> int:
        return self.log.bytes_above(self.commit_index)

    @property
    def configuration(self) -> Configuration:
        """The latest configuration in the log, committed or not (paper section 6)."""
        return self.configurations[-1][1]

    @property
    def peers(self) -> tuple[str, ...]:
        return tuple(name for name in self.configuration.members if name != self.name)

    @property
    def committed_configuration(self) -> Configuration:
        """The latest configuration that is committed, as far as this server knows."""
        for index, members in reversed(self.configurations):
            if index <= self.commit_index:
                return members
        raise AssertionError("the first one is that of the snapshot, which is committed")

    @property
    def is_removed(self) -> bool:
        """True if the removal of this server is committed here, or if a member has said so."""
        return self.told_removed or self.has_removed(self.name, self.membership_index)

    def has_removed(self, name: str, membership_index: int) -> bool:
        """True if this server knows that the member `name` was removed. `membership_index` is the
        entry that admitted it; nothing is known before that entry is committed here."""
        members = self.committed_configuration
        return (
            membership_index <= self.commit_index
            and bool(members.voters)
            and not members.is_member(name, membership_index)
        )

    def counts(self, name: str, membership_index: int) -> bool:
        """False if the configuration has another member under this name, admitted by another entry.
        A vote or an acknowledgement of one must not count for the other."""
        members = self.configuration
        return not members.has(name) or members.is_member(name, membership_index)

    def knows(self, name: str, membership_index: int) -> bool:
        """True if the latest configuration or the committed one contains exactly this member."""
        return self.configuration.is_member(
            name, membership_index
        ) or self.committed_configuration.is_member(name, membership_index)

    @property
    def is_only_voter(self) -> bool:
        """True if this server alone decides. Then nobody can be admitted without it."""
        members = self.configuration
        return members.voters == (self.name,) and not members.is_joint

    def has_leader(self, now: float) -> bool:
        """True if this server leads, or has heard "from a current leader" (thesis 4.2.3) within the
        minimum election timeout."""
        return self.role is Role.LEADER or (
            self.leader is not None
            and now - self.last_leader_contact < self.settings.election_timeout[0]
        )

    def has(self, name: str) -> bool:
        """True if `name` is a voter or a learner, in either half of a joint configuration."""
        return self.configuration.has(name)

    @property
    def may_campaign(self) -> bool:
        """A voter may campaign until its removal is committed (thesis 4.2.2)."""
        if not self.may_lead or self.is_removed:
            return False
        if self.log.last_index < self.membership_index:
            return False  # in the log so far, its name can only be that of an earlier member
        return self.committed_configuration.is_voter(self.name) or any(
            members.is_voter(self.name)
            for index, members in self.configurations
            if index > self.commit_index
        )

    def new_request_id(self) -> int:
        self.next_request_id += 1
        return self.next_request_id - 1

    def send(self, to: str, message: Message) -> None:
        """Send a message without waiting for the save. It must not confirm anything unsaved. A
        leader may always use this: its term is saved, and it counts its entries only when saved."""
        self.messages.append(Outgoing(to, message))

    def send_after_save(self, to: str, message: Request) -> None:
        self.messages_after_save.append(Outgoing(to, message))

    def respond(self, to: str, response: Response, *, match_index: int = 0) -> None:
        """Answer a request. The response waits for the save if it confirms anything unsaved, since
        persistent state is "updated on stable storage before responding to RPCs" (Figure 2)."""
        durable = (
            self.persisted_hard_state == self.hard_state and match_index <= self.persisted_index
        )
        (self.messages if durable else self.messages_after_save).append(Outgoing(to, response))

    def note(self, text: str, level: str, *, event: str = "", peer: str = "") -> None:
        self.notes.append(Note(level, f"{self.name} {text}", event, peer))

    def detail(self, text: str, *values: object) -> None:
        """Add a note of level debug. This costs almost nothing if nobody wants such notes."""
        if self.has_details:
            self.note(text % values, "debug")

    def append(self, *entries: Entry) -> None:
        self.log.append(*entries)
        for entry in entries:
            if entry.configuration is not None:
                self.configurations.append((entry.index, entry.configuration))

    def truncate_from(self, index: int) -> None:
        """Delete a conflicting entry and all that follow it (paper 5.3). Configurations in these
        entries are no longer in force (section 6)."""
        assert index > self.commit_index, "committed entries are never truncated"
        self.log.truncate_from(index)
        self.given_index = min(self.given_index, index - 1)
        self.persisted_index = min(self.persisted_index, index - 1)
        self.truncations += 1
        while self.configurations[-1][0] >= index:
            self.configurations.pop()

    def reset_election_deadline(self, now: float) -> None:
        """Paper 5.2: "election timeouts are chosen randomly from a fixed interval"."""
        shortest, longest = self.settings.election_timeout
        self.election_deadline = now + self.random.uniform(shortest, longest)
        if self.is_reluctant:
            self.election_deadline += longest
