"""`Failback`: a preferred standby requests the set after it has been eligible for long enough."""

from __future__ import annotations

from contextlib import suppress

from raftd.client.values import Compare, Put
from raftd.errors import CallFailed
from raftd.ha.agent.lock import QueuePlace
from raftd.ha.agent.queue import Queue
from raftd.ha.local.host import Host
from raftd.workloads import keys, preferences
from raftd.workloads.status import QueueStatus

POLL_S = 2.0


class Failback:
    """Requests failback for one place in the queue. Call `poll` regularly while the host waits."""

    def __init__(self, queue: Queue, host: Host) -> None:
        self._queue = queue
        self._host = host
        now = host.now()
        self._poll_at = now
        self._eligible_since = now
        """The last time that the host was not eligible or was drained."""

    def poll(self, place: QueuePlace, *, is_broken: bool) -> None:
        """Request the set if failback is due. A broken host never does, even while it offers itself
        to an unhealthy holder. A host whose preflight command fails also counts as broken here."""
        now = self._host.now()
        if is_broken or place.status is not QueueStatus.WAITS:
            self._eligible_since = now
        elif now >= self._poll_at:
            self._poll_at = now + POLL_S
            with suppress(CallFailed):
                self._request_if_due(place, now)

    def _request_if_due(self, place: QueuePlace, now: float) -> None:
        queue = self._queue
        preference = queue.preference()
        if not preference.returns:
            return
        node = queue.own(place).node
        drained = queue.drained()
        if node in drained:
            self._eligible_since = now
        is_due = preferences.should_return(
            preference,
            queue.candidates(),
            drained,
            place.lease,
            fit_ms=(now - self._eligible_since) * 1000,
            is_rebooting=queue.get(keys.REBOOT) is not None,
        )
        if not is_due:
            return

        # An administrator may just have moved the set, which also suspends failback.
        request_key = f"{keys.MOVES}{queue.unit}"
        preference_key = f"{keys.PREFERENCES}{queue.unit}"
        no_request = Compare(request_key, absent=True)
        same_preference = Compare(preference_key, value=preferences.encode(preference))
        self._host.debug("requesting failback: this host is preferred and eligible")
        request = Put(request_key, node, lease=place.lease)
        queue.write(request, only_if=[no_request, same_preference])
