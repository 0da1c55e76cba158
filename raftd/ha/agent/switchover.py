"""`Switchover`: passes the lock from the holder to a host that ranks higher.

A host ranks higher because of a move request, a drain or a preference, or because the holder is not
eligible. `Placement.successor` makes that choice. This module reads its inputs, and decides whether
the holder yields now or at a later poll.
"""

from __future__ import annotations

from collections.abc import Callable

from raftd.client.values import Delete, Item
from raftd.ha.agent import flapping, spreading
from raftd.ha.agent.agent import POLL_S, Agent
from raftd.ha.agent.decisions import Successor
from raftd.ha.agent.holder_health import HolderHealth
from raftd.ha.agent.lock import QueuePlace
from raftd.ha.agent.queue import is_queued
from raftd.ha.agent.states import Event, Interrupt, State
from raftd.ha.local.turns import MOVE
from raftd.workloads.keys import place_of
from raftd.workloads.services import Candidate
from raftd.workloads.status import QueueStatus

DEQUEUE_INTERVAL_S = 5 * POLL_S
"""After a removal of standbys, none is removed for this long. One that queues again can write."""


class Switchover:
    """Belongs to one period with the lock. `own_status` returns this host's current status."""

    def __init__(self, agent: Agent, health: HolderHealth, own_status: Callable[[], str]) -> None:
        self._agent = agent
        self._host = agent.host
        self._queue = agent.queue
        self._tenure = agent.tenure
        self._health = health
        self._own_status = own_status
        self.uses_preferences = True
        """Whether to yield to a preferred host or the last holder. That applies only until the
        start, and not after a move request has been handled."""
        self.awaits_turn = False
        """The set should move, but another agent of this host is moving its set."""
        self.is_flap = False
        """The holder yields a running set because its health check fails."""
        self._dequeue_at = 0.0

    def yield_if_outranked(self, place: QueuePlace, *, is_healthy: bool) -> None:
        """Raise Interrupt if another host should take over now. Raises CallFailed."""
        agent = self._agent
        placement = self._queue.placement(place, uses_preferences=self.uses_preferences)
        successor = placement.successor(
            place.lease, place.state, is_last_resort=agent.is_last_resort
        )
        if successor is not None and agent.recorded.must_stay:
            agent.recorded.read()  # An administrator may just have changed the record.
            if agent.recorded.must_stay:  # The standby has not noticed that yet, or never will.
                successor = None
        best_host = successor.node if successor else "this host"
        self._host.debug(f"{best_host} ranks first ({placement})", "rank")
        if successor is None:
            if placement.request is not None:
                self._finish_request(placement.request)
            return

        is_by_check = placement.request is None and successor.reason == QueueStatus.AILING
        if not self._prepare_move(successor, is_by_check=is_by_check, is_healthy=is_healthy):
            return
        node = successor.node
        if is_healthy and placement.request is None:  # Only a drain moves such a set.
            node = spreading.request_move(self._queue, placement) or node
        message = f"releasing the lock: this host leaves {agent.name} to {node}"
        raise Interrupt(Event.YIELDED, message, successor.reason)

    def _finish_request(self, request: Item) -> None:
        """Delete a move request that is fulfilled, or that cannot be fulfilled.

        The request may be the only reason why this host ranks first. A preference or an earlier
        failure of this host must not send the set elsewhere as soon as the request is gone."""
        self.uses_preferences = False
        self._agent.set_offered(is_offered=True)
        self._agent.publish_status(self._own_status())
        self._queue.delete_request(request)

    def _prepare_move(self, successor: Successor, *, is_by_check: bool, is_healthy: bool) -> bool:
        """Return True if the set can move now, or False if the move must wait for a later poll.

        `is_by_check` means that a failing health check causes the move. Raises Interrupt if that
        is the check of a service, so that the stop counts as a failure of this host."""
        agent = self._agent
        # Just after a start or a reload, the next inspections decide whether the set may move.
        if agent.is_running and agent.recorded.has_unrecorded_data:
            self._host.debug("keeping the set for now: it may have local data", "decision")
            return False

        # A drained host gives up its set even if the set is flapping.
        if is_by_check and self._queue.node not in self._queue.drained():
            self._health.stop_if_hung()
            if flapping.must_wait(agent, successor.node):
                self._host.debug("keeping the set for now: it is flapping", "decision")
                return False
            self.is_flap = agent.is_running

        # The healthy sets of a host move one at a time, to spread the load.
        if is_healthy and not self._host.turns.take(MOVE):
            self._host.debug("keeping the set until another set has left this host", "decision")
            self.awaits_turn = True
            return False

        # A failing set stops first. `Election` removes the unready standbys after that stop.
        if agent.state is not State.RUNNING or is_by_check:
            return True
        # If standbys were removed, the next poll ranks the remaining hosts.
        return not self.dequeue_unready()

    def dequeue_unready(self) -> bool:
        """Remove the standbys whose nodes are silent or cannot write. Return whether any were.

        Call this before the lock is released, which would otherwise be unused until their leases
        expire. A node that works removes its own dead standbys. Raises CallFailed."""
        queue = self._queue
        tenure = self._tenure
        # Each call takes time, and none of them may delay a stop that the deadline requires.
        if tenure.must_stop or self._host.now() < self._dequeue_at:
            return False
        unready = self._removable_standbys()
        # A node that misses the first, quick query gets more time in a second one.
        for is_patient in (False, True):
            if unready and not tenure.must_stop:
                ready_nodes = queue.ready_nodes(is_patient=is_patient)
                unready = [standby for standby in unready if standby.node not in ready_nodes]
        if not unready or tenure.must_stop:
            return False
        self._dequeue(unready)
        self._dequeue_at = self._host.now() + DEQUEUE_INTERVAL_S
        return True

    def dequeue_all(self) -> None:
        """Remove all standbys, if a lease that this host could not renew still has the lock.

        After a loss of the quorum, a restarted node's grace period prolongs the leases of dead
        agents, even on hosts that are back. Working agents queue again. Raises CallFailed."""
        if standbys := self._removable_standbys():
            self._dequeue(standbys)

    def _removable_standbys(self) -> list[Candidate]:
        """Return the standbys that may be removed, if this host is first in the queue."""
        candidates = self._queue.candidates()
        if not candidates or candidates[0].lease != self._tenure.lease:
            return []
        return [standby for standby in candidates[1:] if standby.status.may_be_dequeued]

    def _dequeue(self, standbys: list[Candidate]) -> None:
        unit = self._queue.unit
        # If this host has lost the lock meanwhile, one of these standbys may be the new holder.
        still_has_lock = is_queued(unit, self._tenure.lease)
        deletes = [Delete(place_of(unit, standby.lease)) for standby in standbys]
        self._queue.write(*deletes, only_if=[still_has_lock])
