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
from raftd.ha.agent.queue import Queue
from raftd.ha.agent.tenure import Tenure
from raftd.workloads import services
from raftd.workloads.keys import HOLDS, place_of
from raftd.workloads.services import ASKED, RESUMING, SAVED, TAKEN, Hold
from raftd.workloads.status import Status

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
        queue, tenure = self._queue, self._tenure
        item = queue.get(self._key)
        if tenure.hold:
            has_changed = (item, locks) != self._confirmed
        else:
            has_changed = item is not None and self._concerns(place, item)
        if not has_changed:
            return
        item = queue.get(self._key, stale=False)
        hold = services.decode(Hold(), item.value if item else "")
        is_own = hold.node == queue.own(place).node
        self.lease = hold.lease if is_own else 0
        if tenure.hold not in {None, self.lease}:  # it was ended by force
            tenure.abandon_hold()
            tenure.renew()
        if item is None or item.lease != hold.lease:
            return
        if hold.step == ASKED:
            if tenure.has_lock and self._take(item, hold):
                self.advance(place, locks)
        elif is_own and hold.step == RESUMING:
            self._resume(place, locks)
        elif is_own:
            self._establish(place, locks, item, hold)

    def _concerns(self, place: QueuePlace, item: Item) -> bool:
        node = services.decode(Hold(), item.value).node
        return self._tenure.has_lock or node == self._queue.own(place).node

    def _take(self, item: Item, hold: Hold) -> bool:
        queue = self._queue
        if hold.lease != self.lease:  # the set has moved meanwhile
            queue.write(Delete(item.key), only_if=_unchanged(item))
            return False
        # A key in a queue is listed under the node that granted its lease.
        if item not in self._granted:
            self._granted = {item: queue.grant(TTL_S)}
        lease = self._granted[item]
        key = Put(place_of(queue.unit, lease), Status.HELD_SILENT, lease=lease)
        if not self._step(item, hold._replace(step=TAKEN, lease=lease), key):
            now = queue.get(self._key, stale=False)  # an earlier attempt may have arrived
            if now is None or now.lease != lease:
                queue.revoke(lease)
        return True

    def _establish(self, place: QueuePlace, locks: Sequence[str], item: Item, hold: Hold) -> None:
        self._queue.claim(hold.lease, locks)
        if not self._move_up_behind(place.lease, hold.lease, locks) and not self._tenure.hold:
            self._queue.revoke(hold.lease)  # another host acquired a lock before the hold
            return
        self._tenure.save_hold(hold.lease)
        self._tenure.open_guard()
        if hold.step == TAKEN:
            self._step(item, hold._replace(step=SAVED))
        self._confirmed = (item, locks)

    def _resume(self, place: QueuePlace, locks: Sequence[str]) -> None:
        queue, tenure = self._queue, self._tenure
        queue.claim(place.lease, locks)
        if self._move_up_behind(self.lease, place.lease, locks):
            place.confirm()
            tenure.inherit()
            tenure.renew()  # the disk may have been slow, and addresses have a deadline again
        elif tenure.may_be_running:  # stop first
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
            leases = [each.lease for each in self._queue.candidates(unit, stale=False)]
            if successor not in leases or leases[0] not in {holder, successor}:
                is_next = False
            elif between := leases[1 : leases.index(successor)]:
                still_wait = [Compare(place_of(unit, holder), ">", created=0)]
                deletes = [Delete(place_of(unit, each)) for each in between]
                is_next &= self._queue.write(*deletes, only_if=still_wait)
        return is_next

    def _step(self, item: Item, hold: Hold, *more: Put) -> bool:
        put = Put(item.key, services.encode(hold), lease=hold.lease)
        return self._queue.write(put, *more, only_if=_unchanged(item))


def _unchanged(item: Item) -> list[Compare]:
    return [Compare(item.key, modified=item.modified)]
