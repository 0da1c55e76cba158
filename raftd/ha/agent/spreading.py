"""Spreads the sets of a drained host: among equal standbys, the one with the fewest sets is next.

The holder stores its choice as an ordinary move request, which the standbys of all releases follow.
The request also counts in the choice for the host's next set, which may begin before a slow stop
has finished.
"""

from __future__ import annotations

from collections import Counter

from raftd.client.values import Compare, Put
from raftd.ha.agent.decisions import Placement
from raftd.ha.agent.queue import Queue, is_queued
from raftd.workloads import preferences, services
from raftd.workloads.agents import Report
from raftd.workloads.keys import MOVES


def request_move(queue: Queue, placement: Placement) -> str:
    """Request a move to the best standby, and return its node. Return an empty string if the queue
    decides instead. Call this just before the holder yields the set. Raises CallFailed."""
    holder, *standbys = placement.candidates
    preference = queue.preference()
    reports = queue.reports()
    passing = [host for host in standbys if not reports.get(host.lease, Report()).preflight_failure]
    sets = _count_sets(queue)
    order = preferences.spreading_order(preference, passing, sets)
    best = services.choose(standbys, None, placement.drained, order)
    default = services.choose(standbys, None, placement.drained, preference.nodes)
    is_last_set = sets[holder.node] <= 1
    if best is None or (best is default and is_last_set):
        return ""  # The standby would have to delete a request before its start.

    key = f"{MOVES}{queue.unit}"
    # An administrator's request takes precedence.
    is_unrequested = Compare(key, absent=True)
    # A late write must not move the set away from its next holder.
    still_has_lock = is_queued(queue.unit, holder.lease)
    is_written = queue.write(Put(key, best.node), only_if=[is_unrequested, still_has_lock])
    return best.node if is_written else ""


def _count_sets(queue: Queue) -> Counter[str]:
    # A new holder deletes its request, so the requests are read first.
    moves = {}
    for request in queue.page(MOVES).items:
        moves[request.key.removeprefix(MOVES)] = request.value.decode(errors="replace")
    return preferences.count_sets(queue.all_candidates(), moves)
