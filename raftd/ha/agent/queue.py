"""`Queue` makes the agent's calls to its node.

Keys are read from the local node's state by default. That state is recent enough: when this host
acquires the lock, its node has already applied everything that was written before.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Coroutine, Sequence
from itertools import takewhile
from typing import Any, TypeVar

from raftd.client import calls
from raftd.client.blocking import BlockingNetwork, run
from raftd.client.calls import Call, LockRequest
from raftd.client.connection import Meanwhile
from raftd.client.pool import Network, Pool
from raftd.client.protocol import daemon_timeout_ms
from raftd.client.values import Compare, Delete, Item, Put, Txn
from raftd.errors import CallFailed, NoQuorum
from raftd.ha.agent import standby_calls
from raftd.ha.agent.decisions import Placement
from raftd.ha.agent.lock import QueuePlace
from raftd.ha.base.margins import Margins
from raftd.ha.cluster import lease_calls, node_calls
from raftd.workloads import agents, preferences, services
from raftd.workloads.keys import (
    AGENTS,
    DRAINED,
    HOLDERS,
    MOVES,
    OLD_VOTERS,
    PREFERENCES,
    SERVICES,
    UNITS,
    flaps_of,
    place_of,
)
from raftd.workloads.preferences import Preference
from raftd.workloads.services import Candidate, Move
from raftd.workloads.status import QueueStatus

T = TypeVar("T")

TIMEOUT_S = 2.0
_QUICK_STATUS = node_calls.status(daemon_timeout_ms(0.05))
"""For this call, the node waits only briefly for other members."""
_PATIENT_STATUS = node_calls.status(daemon_timeout_ms(0.5))
"""This call gives slow members more time to show that they are reachable."""


def is_queued(unit: str, lease: int) -> Compare:
    """Return the condition that the lease has a key in the queue for the unit's lock."""
    return Compare(place_of(unit, lease), ">", created=0)


class Queue:
    """The agent's calls to its node for one elected unit. All methods raise CallFailed."""

    def __init__(
        self, unit: str, node: str | None, socket: str | None, network: Network | None = None
    ) -> None:
        # Each call has its own time limit. With one here, `acquire` would wait for longer.
        self._pool = Pool(network or BlockingNetwork(), socket, node, 0.01)
        self.unit = unit
        self.node = ""
        """The name of this host's node, once `own` has found it."""
        self.has_failed_write = False
        """Whether the most recent write has failed."""
        self.limit_calls(lambda: TIMEOUT_S, None)
        self.observe_calls(lambda *_: None)

    def observe_calls(self, record: Callable[[str, bool, CallFailed | None], None]) -> None:
        """Pass `record` each call's name, whether the call needs a quorum, and its error."""
        self._record_call = record

    def limit_calls(self, timeout_s: Callable[[], float], meanwhile: Meanwhile | None) -> None:
        """Get each call's timeout from `timeout_s`, and run `meanwhile` during a slow call."""
        self._timeout_s = timeout_s
        self._meanwhile = meanwhile

    def locate_with(self, locate: Callable[[], str]) -> None:
        self._pool.locate = locate

    def close(self) -> None:
        run(self._pool.aclose())

    # ---- single calls

    def join(self, state: str, lease: int | None, margins: Margins) -> QueuePlace:
        """Join the queue with a new lease, or resume `lease` if this host already has one."""
        # The default TTL is left to the node, which lengthens it if its elections are slow.
        # `only_addresses` describes the set and is not a time, so the comparison ignores it.
        is_default = margins._replace(only_addresses=False) == Margins()
        ttl_s = None if is_default else margins.ttl_s
        request = LockRequest(f"{UNITS}{self.unit}", state, keep=True)
        timeout_s = self._timeout_s()
        opening = QueuePlace.open(self._pool, margins.term_s, timeout_s, request, lease, ttl_s)
        place = self._run("Session", opening, needs_quorum=True)
        place.set_state(state if lease is None else "")
        return place

    def try_session(self, ttl_s: float, reserve_s: float, timeout_s: float) -> None:
        """Open and close a session. Raises Invalid if the node rejects its times."""
        session = run(QueuePlace.open(self._pool, reserve_s, timeout_s, ttl=ttl_s))
        session.release()

    def extend(self, place: QueuePlace) -> None:
        """Renew a direct lease with the grace period, so that it outlasts a short absence."""
        renewal = self._do(calls.keep_alive(place.lease, grace=True))
        place.extend_deadline(renewal.until)

    def confirm_locks(
        self, place: QueuePlace, other_locks: Sequence[str], timeout_s: float
    ) -> float:
        """Return a new deadline if the lease still has all locks of the set. Raises LeaseLost."""
        call = lease_calls.confirm_locks(place.lease, [self.unit, *other_locks], place.token)
        request = self._pool.do(call, timeout_s, self._meanwhile)
        return self._run("ConfirmLocks", request, needs_quorum=True)

    def candidates(self, unit: str | None = None, *, stale: bool = True) -> list[Candidate]:
        """Return the holder of a unit's lock, followed by the hosts that wait for it."""
        unit = unit or self.unit
        by_unit = self._do(lease_calls.candidates(unit, stale=stale), needs_quorum=not stale)
        return by_unit.get(unit, [])

    def all_candidates(self) -> dict[str, list[Candidate]]:
        """Return the queue for the lock of each unit."""
        return self._do(lease_calls.candidates(stale=True), needs_quorum=False)

    def get(self, key: str, *, stale: bool = True) -> Item | None:
        return self._do(calls.get(key, None, stale=stale), key, needs_quorum=not stale)

    def drained(self) -> set[str]:
        return {key.removeprefix(DRAINED) for key in self.keys(DRAINED)}

    def keys(self, prefix: str) -> list[str]:
        return [item.key for item in self.page(prefix).items]

    def page(self, prefix: str, after: str | None = None) -> calls.KeysPage:
        return self._do(calls.keys(prefix, after=after, stale=True), prefix, needs_quorum=False)

    def reports(self) -> dict[int | None, agents.Report]:
        """Return the reports of the unit's agents by their leases."""
        items = self.page(f"{AGENTS}{self.unit}/").items
        return {item.lease: agents.decode(item.value) for item in items}

    def member_hosts(self) -> dict[str, str]:
        """Return a map from each member's host name or IP address to the member's name."""
        names_by_host = {}
        for member in self._do(_QUICK_STATUS, needs_quorum=False).members:
            _, _, host_and_port = member.address.partition("tcp://")
            host, _, _ = host_and_port.rpartition(":")
            if host:
                names_by_host[host.strip("[]")] = member.name
        return names_by_host

    def ready_nodes(self, *, is_patient: bool) -> set[str]:
        """Return the members that respond and can write. `is_patient` gives them more time."""
        call = _PATIENT_STATUS if is_patient else _QUICK_STATUS
        members = self._do(call, needs_quorum=False).members
        has_leader = any(member.role == "leader" for member in members)
        if not has_leader and not is_patient:
            return set()  # only the leader's response shows which members are behind
        return {member.name for member in members if not member.why_not_ready}

    def identity(self) -> tuple[str, str]:
        """Return the name of the local node, and the ID of its cluster."""
        version = self._do(node_calls.version(), needs_quorum=False)
        return version.node, version.cluster_id

    def old_cluster(self) -> str:
        """Describe the running cluster that this one was restored or recovered from, if any."""
        if self.get(OLD_VOTERS) is None:
            return ""
        findings = self._do(_QUICK_STATUS, needs_quorum=False).findings
        causes = {finding.code: finding.cause for finding in findings}
        return causes.get("old-cluster-running", "")

    def write(self, *operations: Put | Delete, only_if: Sequence[Compare] = ()) -> bool:
        """Run a transaction, and return whether its conditions were true."""
        self.has_failed_write = True  # this remains if the call raises
        outcome = self._do(calls.txn(Txn(only_if, operations)))
        self.has_failed_write = False
        return outcome.succeeded

    def grant(self, ttl_s: float) -> int:
        return self._do(calls.grant(ttl_s)).id

    def revoke(self, lease: int) -> None:
        self._do(calls.revoke(lease))

    def find_standby(self, lease: int, *, allow_drained: bool) -> str | None:
        """Return another member that confirms that it can take the set over, or None."""
        call = standby_calls.find_standby(self.unit, lease, allow_drained=allow_drained)
        return self._do(call, needs_quorum=False)

    def hand_over(self, lease: int, reason: str) -> str:
        """Revoke the lease through another member, and return the `result` of that call."""
        return self._do(standby_calls.hand_over(self.unit, lease, reason), needs_quorum=False)

    def _do(self, call: Call[T], key: str = "", *, needs_quorum: bool = True) -> T:
        """Make a call, and record its result under a name such as "Get raftd/moves/app.service".

        With `needs_quorum`, a success shows that the local node is part of a working cluster."""
        _, _, method = call.method.rpartition(".")
        name = f"{method} {key}".strip()
        request = self._pool.do(call, self._timeout_s(), self._meanwhile)
        return self._run(name, request, needs_quorum=needs_quorum)

    def _run(self, name: str, call: Coroutine[Any, Any, T], *, needs_quorum: bool) -> T:
        try:
            result = run(call)
        except CallFailed as error:
            self._record_call(name, needs_quorum, error)
            raise
        self._record_call(name, needs_quorum, None)
        return result

    def _not_queued(self, message: str) -> NoQuorum:
        """Record and return the error for an own key that the local node does not have yet."""
        error = NoQuorum(message)
        self._record_call("Locks", False, error)
        return error

    # ---- the lock of the elected unit

    def own(self, place: QueuePlace) -> Candidate:
        """Return this host's entry in the queue, and remember the name of its node."""
        for candidate in self.candidates():
            if candidate.lease == place.lease:
                self.node = candidate.node
                return candidate
        raise self._not_queued("this host is not in the queue yet")

    def publish_status(self, place: QueuePlace, state: str) -> None:
        """Publish this host's status. An unchanged status is not written, so it keeps its time."""
        # A write that has failed may still take effect, so the stored status then proves nothing.
        if place.is_state_in_doubt or self.own(place).state != state:
            place.is_state_in_doubt = True
            # The write must not put this host back into the queue if its key has been deleted.
            status = Put(place_of(self.unit, place.lease), state, lease=place.lease)
            self.write(status, only_if=[is_queued(self.unit, place.lease)])
            place.is_state_in_doubt = False
        place.set_state(state)

    def is_listed_as_eligible(self, place: QueuePlace, *, stale: bool) -> bool:
        for candidate in self.candidates(stale=stale):
            if candidate.lease == place.lease:
                return candidate.status is QueueStatus.WAITS
        return False

    def delete_request(self, request: Item) -> None:
        """Delete a move request, unless a newer one has replaced it."""
        self.write(Delete(request.key), only_if=[Compare(request.key, modified=request.modified)])

    def preference(self) -> Preference:
        item = self.get(f"{PREFERENCES}{self.unit}")
        return preferences.decode(item.value if item else "")

    def order(self) -> tuple[str, ...]:
        """Return the nodes that take precedence for a set that has not started."""
        holder_record = self.get(f"{HOLDERS}{self.unit}")
        move_record = self.get(f"{SERVICES}{self.unit}")
        preference = self.preference()
        return preferences.order(preference, preferences.last_holder(holder_record, move_record))

    def placement(self, place: QueuePlace, *, uses_preferences: bool) -> Placement:
        """Read what could move the set. If nothing could, the candidates are omitted."""
        # The requested node was in the queue when the request was written. Reading the request
        # first ensures that the candidates are at least as recent.
        request = self.get(f"{MOVES}{self.unit}")
        order = self.order() if uses_preferences else ()
        drained = self.drained()
        is_working = place.status in {QueueStatus.WAITS, QueueStatus.RUNS}
        may_move = request is not None or drained or order or not is_working
        candidates = self.candidates() if may_move else ()
        return Placement(candidates, request, drained, order)

    # ---- the locks of the other units in the set

    def claim(self, lease: int, units: Sequence[str]) -> dict[str, list[Candidate]]:
        """Queue for the locks of all `units`, and return the entries ahead in each queue. One
        transaction writes all keys, so two sets have the same order in all these queues."""
        for _ in range(2):  # the second round reads the keys that the first one has written
            ahead = {}
            for unit in units:
                candidates = self.candidates(unit)
                leases = [candidate.lease for candidate in candidates]
                if lease not in leases:
                    break
                ahead[unit] = candidates[: leases.index(lease)]
            if len(ahead) == len(units):
                return ahead
            state = f"{QueueStatus.PART}{self.unit}"
            self.write(*(Put(place_of(unit, lease), state, lease=lease) for unit in units))
        raise self._not_queued("this host is not in all queues yet")

    def locks_of(self, lease: int) -> set[str]:
        """Return the locks that the lease has or waits for."""
        page = self.page(UNITS)
        items = list(page.items)
        while page.more:
            page = self.page(UNITS, after=page.items[-1].key)
            items += page.items
        locks = set()
        for item in items:
            if item.lease == lease:
                lock, _, _ = item.key.removeprefix(UNITS).rpartition("/")
                locks.add(lock)
        return locks

    def has_lock(self, lease: int, unit: str) -> bool:
        """Return whether the lease has a unit's lock, or follows this set's hold in its queue."""
        ahead = takewhile(lambda candidate: candidate.lease != lease, self.candidates(unit))
        return all(candidate.state == f"{QueueStatus.PART}{self.unit}" for candidate in ahead)

    def unclaim(self, lease: int, units: Sequence[str]) -> None:
        self.write(*(Delete(place_of(unit, lease)) for unit in units))

    # ---- why the unit has moved

    def record_start(self, place: QueuePlace) -> bool:
        """Complete the record of the last move with this host as its destination. Return whether
        the record has changed."""
        node = self.own(place).node
        item = self.get(f"{SERVICES}{self.unit}")
        last = services.decode(Move(reason=services.FIRST_START), item.value if item else "")
        if not last.node:
            return self._record(place, last.completed_by(node))
        if last.node != node:  # the previous holder has not recorded its stop
            return self._record(place, Move(node, last.node, services.UNRECORDED))
        return False

    def record_stop(self, place: QueuePlace, reason: str) -> bool:
        """Begin the record of a move away from this host, which the next holder completes. Return
        False if the lease is gone."""
        is_requested = reason in {services.WAS_MOVED, services.RETURNED}
        request = self.get(f"{MOVES}{self.unit}") if is_requested else None
        target = request.value.decode(errors="replace") if request else ""
        return self._record(place, Move("", self.own(place).node, reason, target=target))

    def drop_record(self) -> None:
        """Delete the records of the unit's last moves and last holder if its queue is empty."""
        if not self.candidates():
            self.write(
                Delete(f"{SERVICES}{self.unit}"),
                Delete(f"{HOLDERS}{self.unit}"),
                Delete(flaps_of(self.unit), prefix=True),
                only_if=[Compare(f"{UNITS}{self.unit}", held=0)],
            )

    def _record(self, place: QueuePlace, move: Move) -> bool:
        """Write the record, unless the lease is gone: the next holder may have written its own."""
        now_ms = int(time.time() * 1000)
        last_move = Put(f"{SERVICES}{self.unit}", services.encode(move._replace(time_ms=now_ms)))
        return self.write(last_move, only_if=[is_queued(self.unit, place.lease)])
