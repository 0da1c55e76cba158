"""`Failback`: failback. A preferred standby requests the set after being eligible long enough."""

from __future__ import annotations

from contextlib import suppress

from raftd.client.values import Compare, Put
from raftd.errors import CallFailed
from raftd.ha.agent.lock import QueuePlace
from raftd.ha.agent.queue import Queue
from raftd.ha.local.host import Host
from raftd.workloads import keys, preferences
from raftd.workloads.status import Status

POLL_S = 2.0


class Failback:
    """Requests failback for one place in the queue. Call `poll` regularly while the host waits."""

    def __init__(self, queue: Queue, host: Host) -> None:
        self._queue = queue
        self._host = host
        self._eligible_since = self._poll_at = host.now()
        """`_eligible_since` restarts whenever the host is not eligible or is drained."""

    def poll(self, place: QueuePlace, *, is_broken: bool) -> None:
        """Request the set if failback is due. A broken host never does, even while it offers itself
        to an unhealthy holder."""
        now = self._host.now()
        if is_broken or place.status is not Status.WAITS:
            self._eligible_since = now
        elif now >= self._poll_at:
            self._poll_at = now + POLL_S
            with suppress(CallFailed):
                self._request_if_due(place, now)

    def _request_if_due(self, place: QueuePlace, now: float) -> None:
        queue = self._queue
        if not (preference := queue.preference()).returns:
            return
        node, drained = queue.own(place).node, queue.drained()
        if node in drained:
            self._eligible_since = now
        if preferences.should_return(
            preference,
            queue.candidates(),
            drained,
            place.lease,
            fit_ms=(now - self._eligible_since) * 1000,
            is_rebooting=queue.get(keys.REBOOT) is not None,
        ):
            move_request, preferred = f"{keys.MOVES}{queue.unit}", f"{keys.PREFERENCES}{queue.unit}"
            # An administrator may just have moved the set, which suspends failback.
            same = Compare(preferred, value=preferences.encode(preference))
            only_if = [Compare(move_request, absent=True), same]
            self._host.debug("requesting failback: this host is preferred and eligible")
            queue.write(Put(move_request, node, lease=place.lease), only_if=only_if)
