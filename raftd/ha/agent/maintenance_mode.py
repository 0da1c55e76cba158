"""`MaintenanceMode`: the agent's side of maintenance mode (`raftctl units hold` and `resume`).

A hold is a lease with a TTL of ten years. It has a key in the queue of each lock of the set, next
to the agent's own key. The locks therefore stay taken when the agent's session expires, even for
agents that do not support holds. A key moves up in a queue by deleting the waiting keys ahead of
it, whose owners then queue again.

    step       set by    meaning
    asked      hold      a request with a short lease of its own. Anybody may withdraw it
    taken      agent     the keys are queued. The agent moves them up and saves the hold on its disk
    saved      agent     the agent no longer starts, checks or stops the set
    resuming   resume    the agent moves its session up behind the hold, deletes its file, and only
                         then revokes the lease. It never relies on this hold again

`resume --force` revokes the lease without the agent.
"""

from __future__ import annotations

from collections.abc import Sequence

from raftd.client.values import Compare, Delete, Item, Put
from raftd.ha.agent.lock import QueuePlace
from raftd.ha.agent.queue import Queue, is_queued
from raftd.ha.agent.tenure import UNKNOWN_HOLD, Tenure
from raftd.workloads import services
from raftd.workloads.keys import HOLDS, place_of
from raftd.workloads.services import ASKED, RESUMING, SAVED, TAKEN, Hold
from raftd.workloads.status import QueueStatus

TTL_S = 3650 * 86_400


class MaintenanceMode:
    """Advances a hold through its steps. Call `advance` regularly."""

    def __init__(self, queue: Queue, tenure: Tenure) -> None:
        self._queue = queue
        self._tenure = tenure
        self._key = f"{HOLDS}{queue.unit}"
        self._confirmed: tuple[Item, Sequence[str]] | None = None
        """The record and the other locks for which the hold was last saved."""
        self._granted: dict[Item, int] = {}
        """The lease granted for a request, which is reused if the transaction must be retried."""
        self.lease = 0
        """The lease of this host's hold in any step, or 0. `Tenure.hold` has only a saved hold."""

    def advance(self, place: QueuePlace, locks: Sequence[str]) -> None:
        """Take the next step. `locks` are the set's other locks. Raises CallFailed, OSError."""
        queue = self._queue
        tenure = self._tenure
        if not self._may_have_work(place, locks):
            return
        item = queue.get(self._key, stale=False)
        hold = services.decode(Hold(), item.value if item else "")
        is_own = hold.node == queue.own(place).node
        self.lease = hold.lease if is_own else 0
        if tenure.hold == UNKNOWN_HOLD and is_own and hold.step in {SAVED, RESUMING}:
            tenure.save_hold(hold.lease)  # The cluster's record replaces the unreadable file.
        was_ended_by_force = tenure.hold is not None and tenure.hold != self.lease
        if was_ended_by_force:
            tenure.abandon_hold()
            tenure.renew()
        # In a valid record, the key belongs to the lease that its value identifies.
        if item is None or item.lease != hold.lease:
            return
        if hold.step == ASKED:
            if tenure.has_lock and self._take(item, hold):
                self.advance(place, locks)
            return
        if not is_own:
            return
        if hold.step == RESUMING:
            self._resume(place, locks)
        else:
            self._establish(place, locks, item, hold)

    def _may_have_work(self, place: QueuePlace, locks: Sequence[str]) -> bool:
        """Return whether a step may be due, judging by a local read that needs no quorum."""
        item = self._queue.get(self._key)
        if self._tenure.hold:
            return (item, locks) != self._confirmed
        if item is None:
            return False
        node = services.decode(Hold(), item.value).node
        return self._tenure.has_lock or node == self._queue.own(place).node

    def _take(self, item: Item, hold: Hold) -> bool:
        """Give a request a lasting lease with a key in the queue. Return False if the request is
        for another host instead, in which case it is deleted."""
        queue = self._queue
        if hold.lease != self.lease:  # the set has moved since the request was made
            queue.write(Delete(item.key), only_if=_unchanged(item))
            return False
        # This host must grant the lease, because a key in a queue is listed under the node that
        # granted its lease.
        if item not in self._granted:
            self._granted = {item: queue.grant(TTL_S)}
        lease = self._granted[item]
        queue_key = Put(place_of(queue.unit, lease), QueueStatus.HELD_SILENT, lease=lease)
        if not self._step(item, hold._replace(step=TAKEN, lease=lease), queue_key):
            # The request has changed, but an earlier attempt of this host may be the cause.
            current = queue.get(self._key, stale=False)
            if current is None or current.lease != lease:
                queue.revoke(lease)
        return True

    def _establish(self, place: QueuePlace, locks: Sequence[str], item: Item, hold: Hold) -> None:
        """Put the hold next in line for all locks of the set, and then save it on this host."""
        self._queue.claim(hold.lease, locks)
        is_next = self._move_up_behind(place.lease, hold.lease, locks)
        if not is_next and not self._tenure.hold:
            self._queue.revoke(hold.lease)  # another host acquired a lock before the hold
            return
        self._tenure.save_hold(hold.lease)
        self._tenure.open_guard()
        if hold.step == TAKEN:
            self._step(item, hold._replace(step=SAVED))
        self._confirmed = (item, locks)

    def _resume(self, place: QueuePlace, locks: Sequence[str]) -> None:
        """End the hold, and pass its locks to the agent's own lease if that is possible."""
        queue = self._queue
        tenure = self._tenure
        queue.claim(place.lease, locks)
        if self._move_up_behind(self.lease, place.lease, locks):
            place.confirm()
            tenure.inherit()
            tenure.renew()  # the disk may have been slow, and addresses have a deadline again
        elif tenure.may_be_running:
            # The hold's lease must keep the locks until the set has stopped.
            tenure.abandon_hold()
            return
        else:
            tenure.save_hold(None)
        queue.revoke(self.lease)

    def _move_up_behind(self, holder: int, successor: int, locks: Sequence[str]) -> bool:
        """Move the lease `successor` up to directly behind `holder` in the queue of each lock.

        Return True if `successor` now has each lock, or is next in line for it."""
        is_next = True
        for unit in (self._queue.unit, *locks):
            if not self._move_up_in_queue(unit, holder, successor):
                is_next = False
        return is_next

    def _move_up_in_queue(self, unit: str, holder: int, successor: int) -> bool:
        """Delete the keys between the two leases in one queue. Return whether `successor` then has
        the lock or is next in line."""
        leases = [candidate.lease for candidate in self._queue.candidates(unit, stale=False)]
        if successor not in leases or leases[0] not in {holder, successor}:
            return False
        leases_between = leases[1 : leases.index(successor)]
        if not leases_between:
            return True
        # If the holder's key has disappeared meanwhile, the first of these keys has the lock, and
        # its host may be running the set. Deleting that key would cause split-brain.
        deletes = [Delete(place_of(unit, lease)) for lease in leases_between]
        return self._queue.write(*deletes, only_if=[is_queued(unit, holder)])

    def _step(self, item: Item, hold: Hold, *more: Put) -> bool:
        """Replace the record `item` with `hold`. Return False if the record has changed."""
        put = Put(item.key, services.encode(hold), lease=hold.lease)
        return self._queue.write(put, *more, only_if=_unchanged(item))


def _unchanged(item: Item) -> list[Compare]:
    return [Compare(item.key, modified=item.modified)]
