"""The rules that decide which copy of a replicated disk may be used.

DRBD copies the blocks between two hosts. A record in the store lists the hosts that have every
acknowledged write. A copy is *current* if its host is listed and DRBD reports it as up to date. The
list alone is not enough, because DRBD calls no handler when the peer's disk fails, and does not
wait for the peer to flush its write cache.

To apply a `Rule`, a host reads the record, *then* looks at DRBD, and then writes the decision's
list if the record's revision is unchanged. No rule depends on a lock or a clock, so any step may be
delayed indefinitely. tests/raftd/workloads/test_disk_rules.py checks the rules against a model of
DRBD.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum, auto
from typing import NamedTuple

# DRBD's disk states.
UP_TO_DATE, CONSISTENT, OUTDATED = "UpToDate", "Consistent", "Outdated"
INCONSISTENT, DISKLESS, UNKNOWN = "Inconsistent", "Diskless", "DUnknown"

# DRBD's connection states, reduced to those that matter here.
DOWN, STANDALONE, CONNECTING, CONNECTED = "down", "standalone", "connecting", "connected"


class View(NamedTuple):
    """DRBD's state on one host. What it shows about the peer may be out of date."""

    link: str = DOWN
    primary: bool = False
    disk: str = DISKLESS
    peer_disk: str = UNKNOWN
    frozen: bool = False
    """DRBD has suspended all I/O."""
    intact: bool = False
    """The disk was up to date when this host last detached it to end a freeze, in this boot. DRBD
    then reports only `Consistent`, although the disk has lost nothing."""

    @property
    def is_connected(self) -> bool:
        return self.link == CONNECTED

    @property
    def is_good(self) -> bool:
        return self.disk == UP_TO_DATE or (self.disk == CONSISTENT and self.intact)

    @property
    def is_peer_good(self) -> bool:
        return self.is_connected and self.peer_disk == UP_TO_DATE

    @property
    def has_data(self) -> bool:
        """Whether the disk has a usable file system, however old."""
        return self.disk in {UP_TO_DATE, CONSISTENT, OUTDATED}


class Listing(NamedTuple):
    """The record's list, from the perspective of one host."""

    me: bool
    peer: bool
    exists: bool = True
    """False if the record is missing, or was restored from a backup."""


class Decision(NamedTuple):
    allows: bool
    write: Listing | None = None
    """The decision is valid only after this list has been written."""


Rule = Callable[[Listing, View], Decision]

MISSING = Listing(me=False, peer=False, exists=False)
ALLOW, REFUSE = Decision(allows=True), Decision(allows=False)
GO_ALONE = Decision(allows=True, write=Listing(me=True, peer=False))
"""The list is written even if it does not change, because the new revision cancels late writes."""


def is_current(listing: Listing, view: View) -> bool:
    return listing.me and view.is_good


def fence_peer(listing: Listing, view: View) -> Decision:
    """Decide whether a host that has lost its peer may write without it."""
    return GO_ALONE if is_current(listing, view) and not view.is_connected else REFUSE


def before_resync(listing: Listing, view: View) -> Decision:
    """Decide whether this host may overwrite its peer's copy. An unlisted secondary may do so,
    because DRBD chooses it as the source only if the peer has written nothing since."""
    if listing.me:
        return GO_ALONE if view.is_good else REFUSE
    return REFUSE if view.primary else ALLOW


def before_promotion(listing: Listing, view: View) -> Decision:
    """Decide whether this host may become primary. Without a record, only the peer can confirm the
    copy, and DRBD asks it during the promotion."""
    if not listing.exists:
        return ALLOW if view.is_good and view.is_connected and not view.primary else REFUSE
    if not is_current(listing, view):
        return REFUSE
    return ALLOW if view.is_peer_good else GO_ALONE


def after_promotion(listing: Listing, view: View, *, was_missing: bool = False) -> Decision:
    """Decide whether a new primary may mount the disk. The promotion may have been delayed. It
    replaces a record only if that `was_missing` before, so that the peer has confirmed it since."""
    if was_missing and not listing.exists:
        return GO_ALONE if view.is_good and view.is_connected else REFUSE
    return before_promotion(listing, view)


def relist(listing: Listing, view: View) -> Decision:
    """List exactly the copies that are up to date, but never none. Only a listed host does this,
    because the target of a resync may have missed later writes without knowing it."""
    knows_peer = view.is_connected or (view.primary and view.peer_disk != UNKNOWN)
    wanted = Listing(view.is_good, view.is_peer_good)
    if listing.me and knows_peer and (wanted.me or wanted.peer) and wanted != listing:
        return Decision(allows=True, write=wanted)
    return ALLOW


class Repair(Enum):
    """What the replica daemon does to DRBD."""

    ATTACH = auto()
    CONNECT = auto()
    TAKE_DOWN = auto()
    FENCE_AGAIN = auto()
    """Make DRBD repeat its fence-peer handler."""
    ABANDON = auto()
    """End a freeze by the steps in `ABANDONING`."""
    STOP = auto()
    """Stop using a copy against which an administrator has decided."""


ABANDONING = ("kill", "disconnect", "detach", "resume")
"""Resuming reports success for frozen writes that only this disk has, so their processes must be
killed first. With the disk still attached, resuming would also make the copies diverge."""


def repair(listing: Listing | None, view: View, *, must_stop: bool) -> Repair | None:
    """Return the replica daemon's next action. `listing` is None if the store cannot be read."""
    if view.frozen:
        return _end_freeze(listing, view, must_stop=must_stop)
    if view.link == DOWN:
        return Repair.ATTACH
    if view.disk == DISKLESS:
        # DRBD declares any consistent disk up to date when it connects to a diskless peer,
        # even if that disk lacks recent writes.
        must_list_peer = view.is_peer_good and (listing is None or listing == GO_ALONE.write)
        return None if view.primary or must_list_peer else Repair.TAKE_DOWN
    if listing is None:
        return None
    if view.primary and not view.is_connected and listing.exists and not listing.me:
        return Repair.STOP
    return Repair.CONNECT if view.link == STANDALONE else None


def _end_freeze(listing: Listing | None, view: View, *, must_stop: bool) -> Repair | None:
    if must_stop or not view.is_good:
        return Repair.ABANDON
    if listing is None or view.is_connected:
        return None
    return Repair.FENCE_AGAIN if listing.me else Repair.ABANDON
