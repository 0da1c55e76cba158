"""What a leader knows about one follower: its entries, what to send next, what is unanswered.

    probe      the leader does not know where the logs agree: one AppendEntries at a time
    replicate  the logs agree: several AppendEntries at a time
    snapshot   the follower needs entries that the log no longer has: one chunk at a time

A lost or rejected request leads back to probe, and an accepted one to replicate. After a loss, the
leader sends smaller requests, because a slow link may not carry a large one in time.
"""

from __future__ import annotations

import enum

MAX_HALVINGS = 6


class Mode(enum.Enum):
    PROBE = "probe"
    REPLICATE = "replicate"
    SNAPSHOT = "snapshot"


PROBE, REPLICATE, SNAPSHOT = Mode
"""Used in hot paths: with Python 3.11, each `Mode.PROBE` costs 0.1 us."""


class Progress:
    """next_index and match_index (Figure 2), with flow control. Times are monotonic seconds."""

    __slots__ = (
        "acknowledged_id",
        "answers",
        "asked_at",
        "asked_id",
        "awaited",
        "entries_sent",
        "halvings",
        "has_lost",
        "hurried_until",
        "in_flight",
        "last_contact",
        "last_sent",
        "match_index",
        "mode",
        "next_index",
        "paused",
        "promised",
        "reading",
        "reported_id",
        "round_end",
        "round_started",
        "sent_commit",
        "snapshot_index",
        "snapshot_offset",
        "sure_id",
    )

    def __init__(self, next_index: int, now: float) -> None:
        self.mode = PROBE
        self.match_index = 0
        self.next_index = next_index
        self.in_flight: dict[int, int] = {}
        """request_id -> prev_log_index for each unanswered request that carries entries. For a
        chunk it is the index of the snapshot."""
        self.sure_id = 0
        """Newest request whose entries directly followed `match_index` when it was sent."""
        self.has_lost = False
        """The follower rejected that request, so it has lost entries that it had acknowledged."""
        self.halvings = 0
        """How often the maximum size of AppendEntries is halved for this follower."""
        self.paused = False
        """Only heartbeats are sent until the next one is due, because a request has failed."""
        self.reading = False
        """Its next entries are being read from disk."""
        self.last_contact = now
        self.answers = True
        """Whether the most recently completed request got a response."""
        self.last_sent = float("-inf")
        self.entries_sent = self.asked_at = float("-inf")
        """When it last got entries, and a heartbeat for a ReadIndex round."""
        self.asked_id = 0
        """The `required_id` of that round."""
        self.hurried_until = float("-inf")
        """Until this time, the follower's clients are waiting, so nothing is delayed for it."""
        self.sent_commit = 0
        """The commit index that the follower learns from the latest request."""
        self.awaited = 0
        """The last entry that it has forwarded, and wants to see committed by a promise."""
        self.promised = 0
        """The highest promise that it was given."""
        self.reported_id = 0
        """Newest request whose response has said how much of a promise it has saved."""
        self.acknowledged_id = 0
        """Newest answered request of this term. It proves that this server led when it sent it."""
        self.snapshot_index = 0
        self.snapshot_offset = 0
        self.round_end = 0
        """For a learner that will be promoted: the last index of its current catch-up round."""
        self.round_started = now

    def has_room(self, max_in_flight: int) -> bool:
        """True if another request with entries or a chunk may be sent now."""
        if self.paused or self.reading:
            return False
        return len(self.in_flight) < (max_in_flight if self.mode is REPLICATE else 1)

    def lost(self) -> None:
        """Make requests smaller, because one with entries was not answered."""
        self.halvings = min(self.halvings + 1, MAX_HALVINGS)

    def accepted(self) -> None:
        """Make requests larger again, because one with entries was accepted."""
        self.halvings = max(self.halvings - 1, 0)
        if self.mode is PROBE:
            self.mode = REPLICATE

    def probe(self, next_index: int) -> None:
        """Look for agreement again, from `next_index` on, but never before what is known to match.
        Unanswered requests are forgotten."""
        self.mode = PROBE
        self.next_index = max(next_index, self.match_index + 1)
        self.in_flight.clear()
        self.reading = False

    def start_snapshot(self) -> None:
        """Send the snapshot, because the log no longer has the next entries."""
        self.mode = SNAPSHOT
        self.snapshot_index = 0
        self.snapshot_offset = 0
        self.in_flight.clear()

    def matched(self, index: int) -> None:
        """Record that the follower has saved everything up to `index`."""
        if index >= self.match_index:
            self.has_lost = False
        self.match_index = max(self.match_index, index)
        self.next_index = max(self.next_index, self.match_index + 1)
