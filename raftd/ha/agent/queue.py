"""`Queue` makes the agent's calls to its node.

Keys are read from the local node's state by default. That state is recent enough: when this host
acquires the lock, its node has already applied everything that was written before.
"""

from __future__ import annotations

import time
from binascii import a2b_base64
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from itertools import takewhile
from typing import Any, TypeVar

from raftd.client import calls
from raftd.client.blocking import BlockingNetwork, run
from raftd.client.calls import Call, LockRequest, Parameters, wire
from raftd.client.connection import Meanwhile
from raftd.client.leases import MIN_TTL_S
from raftd.client.pool import Network, Pool
from raftd.client.protocol import LEASES, NODE
from raftd.client.values import Compare, Delete, Item, Put, Txn
from raftd.errors import CallFailed, Invalid, NoQuorum
from raftd.ha.agent.decisions import Placement
from raftd.ha.agent.lock import QueuePlace
from raftd.ha.base.margins import Margins
from raftd.workloads import agents, preferences, services
from raftd.workloads.keys import (
    AGENTS,
    DRAINED,
    HOLDERS,
    MOVES,
    PREFERENCES,
    SERVICES,
    UNITS,
    flaps_of,
    place_of,
)
from raftd.workloads.preferences import Preference
from raftd.workloads.services import Candidate, Move, by_unit
from raftd.workloads.status import Status

T = TypeVar("T")

TIMEOUT_S = 2.0
_DIRECT_RESERVE = 0.66
"""Only a direct session may reserve this fraction of a short TTL. Below feature level 4, the node
refuses it, because too little time would be left for an election."""


class _QuickCall(Call[T]):
    """A call for which the node waits only briefly for other members."""

    wait_s = 0.05

    def within(self, seconds: float | None) -> Parameters:
        return super().within(min(seconds or TIMEOUT_S, self.wait_s))


class _RollCall(_QuickCall[T]):
    wait_s = 0.5


class _PeerCall(Call[T]):
    """A call that other members carry out. Its success does not show that this node can write."""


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
        self._record_call = record

    def limit_calls(self, timeout_s: Callable[[], float], meanwhile: Meanwhile | None) -> None:
        """Get each call's timeout from `timeout_s`, and run `meanwhile` during a slow call."""
        self._timeout_s, self._meanwhile = timeout_s, meanwhile

    def locate_with(self, locate: Callable[[], str]) -> None:
        self._pool.locate = locate

    def close(self) -> None:
        run(self._pool.aclose())

    # ---- single calls

    def join(self, state: str, lease: int | None, margins: Margins) -> QueuePlace:
        """Join the queue with a new lease, or resume `lease` if this host already has one."""
        is_default = margins._replace(only_addresses=False) == Margins()
        return self._join(state, lease, None if is_default else margins.ttl_s, margins.term_s)

    def join_direct(self, state: str, margins: Margins) -> QueuePlace | None:
        """Like `join` with a new lease, but return None if sessions are not direct yet."""
        try:
            place = self._join(state, None, margins.ttl_s, margins.ttl_s * _DIRECT_RESERVE)
        except Invalid:
            return None
        place.set_reserve(margins.term_s)
        return place

    def probe_direct_leases(self) -> bool:
        """Return whether new sessions are direct. If they are not, this call writes nothing."""
        with suppress(Invalid):
            self.try_session(MIN_TTL_S, MIN_TTL_S * _DIRECT_RESERVE, self._timeout_s())
            return True
        return False

    def try_session(self, ttl_s: float, reserve_s: float, timeout_s: float) -> None:
        """Open and close a session. Raises Invalid if the node rejects its times."""
        run(run(QueuePlace.open(self._pool, reserve_s, timeout_s, ttl=ttl_s)).aclose())

    def _join(
        self, state: str, lease: int | None, ttl_s: float | None, reserve_s: float
    ) -> QueuePlace:
        request = LockRequest(f"{UNITS}{self.unit}", state, keep=True)
        opening = QueuePlace.open(self._pool, reserve_s, self._timeout_s(), request, lease, ttl_s)
        place = self._run("Session", opening, needs_quorum=True)
        place.set_state(state if lease is None else "")
        return place

    def extend(self, place: QueuePlace) -> None:
        """Renew a direct lease with the grace period, so that it outlasts a short absence."""
        place.extend_deadline(self._do(calls.keep_alive(place.lease, grace=True)).until)

    def candidates(self, unit: str | None = None, *, stale: bool = True) -> list[Candidate]:
        """Return the holder of a unit's lock, followed by the hosts that wait for it."""
        unit = unit or self.unit
        parameters = {"lock": wire(f"{UNITS}{unit}"), "stale": stale}
        call = Call(f"{LEASES}.Locks", parameters, lambda reply: by_unit(reply["claims"]))
        return self._do(call).get(unit, [])

    def get(self, key: str, *, stale: bool = True) -> Item | None:
        return self._do(calls.get(key, None, stale=stale))

    def drained(self) -> set[str]:
        return {key.removeprefix(DRAINED) for key in self.keys(DRAINED)}

    def keys(self, prefix: str) -> list[str]:
        return [item.key for item in self.page(prefix).items]

    def page(self, prefix: str) -> calls.KeysPage:
        return self._do(calls.keys(prefix, stale=True))

    def reports(self) -> dict[int | None, agents.Report]:
        """Return the reports of the unit's agents by their leases."""
        return {e.lease: agents.decode(e.value) for e in self.page(f"{AGENTS}{self.unit}/").items}

    def member_hosts(self) -> dict[str, str]:
        """Return a map from each member's host name or IP address to the member's name."""

        def read(reply: Parameters) -> dict[str, str]:
            urls = {each["address"]: each["name"] for each in reply["status"]["members"]}
            hosts = {url.partition("tcp://")[2].rpartition(":")[0]: urls[url] for url in urls}
            return {host.strip("[]"): name for host, name in hosts.items() if host}

        return self._do(_QuickCall(f"{NODE}.GetStatus", {}, read))

    def reachable_nodes(self, *, is_patient: bool) -> set[str]:
        call = (_RollCall if is_patient else _QuickCall)(f"{NODE}.GetStatus", {}, dict)
        return {each["name"] for each in self._do(call)["status"]["members"] if each["reachable"]}

    def cluster_id(self) -> str:
        return str(self._do(_QuickCall(f"{NODE}.GetStatus", {}, dict))["status"]["cluster_id"])

    def write(self, *operations: Put | Delete, only_if: Sequence[Compare] = ()) -> bool:
        self.has_failed_write = True
        outcome = self._do(calls.txn(Txn(only_if, operations)))
        self.has_failed_write = False
        return outcome.succeeded

    def grant(self, ttl_s: float) -> int:
        return self._do(calls.grant(ttl_s)).id

    def revoke(self, lease: int) -> None:
        self._do(calls.revoke(lease))

    def find_standby(self, lease: int, *, allow_drained: bool) -> str | None:
        """Return another member that confirms that it can take the set over, or None."""
        parameters = {"unit": self.unit, "lease": lease, "allow_drained": allow_drained}
        node: str | None = self._do(_PeerCall(f"{LEASES}.FindStandby", parameters, dict))["node"]
        return node

    def hand_over(self, lease: int, reason: str) -> str:
        """Revoke the lease through another member, and return the `result` of that call."""
        parameters = {"unit": self.unit, "lease": lease, "reason": reason}
        return str(self._do(_PeerCall(f"{LEASES}.HandOver", parameters, dict))["result"])

    def _do(self, call: Call[T]) -> T:
        key = a2b_base64(call.parameters.get("key") or call.parameters.get("prefix") or "")
        name = f"{call.method.rpartition('.')[2]} {key.decode(errors='replace')}".strip()
        is_local = call.parameters.get("stale") or isinstance(call, _QuickCall | _PeerCall)
        request = self._pool.do(call, self._timeout_s(), self._meanwhile)
        return self._run(name, request, needs_quorum=not is_local)

    def _run(self, name: str, call: Coroutine[Any, Any, T], *, needs_quorum: bool) -> T:
        try:
            result = run(call)
        except CallFailed as error:
            self._record_call(name, needs_quorum, error)
            raise
        self._record_call(name, needs_quorum, None)
        return result

    def _not_queued(self, message: str) -> NoQuorum:
        self._record_call("Locks", False, error := NoQuorum(message))
        return error

    # ---- the lock of the elected unit

    def own(self, place: QueuePlace) -> Candidate:
        for each in self.candidates():
            if each.lease == place.lease:
                self.node = each.node
                return each
        raise self._not_queued("this host is not in the queue yet")

    def publish_status(self, place: QueuePlace, state: str) -> None:
        """Publish this host's status. An unchanged status is not written, so it keeps its time."""
        if place.is_state_in_doubt or self.own(place).state != state:
            place.is_state_in_doubt = True
            key = place_of(self.unit, place.lease)
            self.write(Put(key, state, lease=place.lease), only_if=[Compare(key, ">", created=0)])
            place.is_state_in_doubt = False
        place.set_state(state)

    def delete_request(self, request: Item) -> None:
        """Delete a move request, unless a newer one has replaced it."""
        self.write(Delete(request.key), only_if=[Compare(request.key, modified=request.modified)])

    def preference(self) -> Preference:
        item = self.get(f"{PREFERENCES}{self.unit}")
        return preferences.decode(item.value if item else "")

    def order(self) -> tuple[str, ...]:
        """Return the nodes that take precedence for a set that has not started."""
        holder, service = self.get(f"{HOLDERS}{self.unit}"), self.get(f"{SERVICES}{self.unit}")
        return preferences.order(self.preference(), preferences.last_holder(holder, service))

    def placement(self, place: QueuePlace, *, uses_preferences: bool) -> Placement:
        """Read what could move the set. If nothing could, the candidates are omitted."""
        request = self.get(f"{MOVES}{self.unit}")  # first: its node was queued when it was written
        order = self.order() if uses_preferences else ()
        drained = self.drained()
        is_working = place.status in {Status.WAITS, Status.RUNS}
        may_move = request is not None or drained or order or not is_working
        return Placement(self.candidates() if may_move else (), request, drained, order)

    # ---- the locks of the other units in the set

    def claim(self, lease: int, units: Sequence[str]) -> dict[str, list[Candidate]]:
        """Queue for the locks of all `units`, and return the entries ahead in each queue. One
        transaction writes all keys, so two sets have the same order in all these queues."""
        for _ in range(2):
            ahead = {}
            for unit in units:
                found = self.candidates(unit)
                leases = [each.lease for each in found]
                if lease not in leases:
                    break
                ahead[unit] = found[: leases.index(lease)]
            if len(ahead) == len(units):
                return ahead
            state = f"{Status.PART}{self.unit}"
            self.write(*(Put(place_of(unit, lease), state, lease=lease) for unit in units))
        raise self._not_queued("this host is not in all queues yet")

    def locks_of(self, lease: int) -> set[str]:
        """Return the locks that the lease has or waits for."""
        pages = [self.page(UNITS)]
        while pages[-1].more:
            pages.append(self._do(calls.keys(UNITS, after=pages[-1].items[-1].key, stale=True)))
        own = [item.key for page in pages for item in page.items if item.lease == lease]
        return {key.removeprefix(UNITS).rpartition("/")[0] for key in own}

    def has_lock(self, lease: int, unit: str) -> bool:
        """Return whether the lease has a unit's lock, or follows this set's hold in its queue."""
        ahead = takewhile(lambda each: each.lease != lease, self.candidates(unit))
        return all(each.state == f"{Status.PART}{self.unit}" for each in ahead)

    def unclaim(self, lease: int, units: Sequence[str]) -> None:
        self.write(*(Delete(place_of(unit, lease)) for unit in units))

    # ---- why the unit has moved

    def record_holder(self, place: QueuePlace) -> None:
        holds = Compare(place_of(self.unit, place.lease), ">", created=0)
        self.write(Put(f"{HOLDERS}{self.unit}", self.own(place).node), only_if=[holds])

    def record_start(self, place: QueuePlace) -> None:
        node, item = self.own(place).node, self.get(f"{SERVICES}{self.unit}")
        last = services.decode(Move(reason=services.FIRST_START), item.value if item else "")
        if last.node and last.node != node:
            self._record(place, Move(node, last.node, services.UNRECORDED))
        elif not last.node:
            self._record(place, last._replace(node=node))

    def record_stop(self, place: QueuePlace, reason: str) -> None:
        self._record(place, Move("", self.own(place).node, reason))

    def drop_record(self) -> None:
        """Delete the records of the unit's last moves and last holder if its queue is empty."""
        if not self.candidates():
            self.write(
                Delete(f"{SERVICES}{self.unit}"),
                Delete(f"{HOLDERS}{self.unit}"),
                Delete(flaps_of(self.unit), prefix=True),
            )

    def _record(self, place: QueuePlace, move: Move) -> None:
        """Write the record, unless the lease is gone: the next holder may have written its own."""
        holds = Compare(place_of(self.unit, place.lease), ">", created=0)
        value = services.encode(move._replace(time_ms=int(time.time() * 1000)))
        self.write(Put(f"{SERVICES}{self.unit}", value), only_if=[holds])
