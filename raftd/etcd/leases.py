"""The Lease service.

etcd's clients count a TTL from the arrival of the response, but the leader counts from the arrival
of the request. The response to a slow request therefore has a shorter TTL: the time that is left.
It never has TTL 0 for a live lease, because clients take that to mean that the lease has expired.
"""

from __future__ import annotations

import math
from contextlib import suppress
from itertools import islice

import trio

from raftd.api.leases.sessions import LeaseValidity
from raftd.errors import Busy, NoQuorum
from raftd.etcd import status
from raftd.etcd.call import Call
from raftd.etcd.messages import Message, pb
from raftd.etcd.status import Failure, invalid

MIN_TTL = 2
"""As in etcd. With a TTL of 1, any slow renewal would leave less than a whole second."""
MAX_TTL = 9_000_000_000
_BATCH_SIZE = 256
"""The maximum number of keep-alives from one stream that are renewed in one batch."""


async def grant(call: Call, request: Message) -> Message:
    if request.TTL > MAX_TTL:
        raise Failure(status.TTL_TOO_LARGE)
    if request.ID < 0:
        raise invalid("the lease ID must be positive, or 0 to have one assigned")
    leases = call.api.leases
    deadline = trio.current_time() + call.timeout
    ttl = max(request.TTL, MIN_TTL, math.ceil(leases.min_ttl_ms / 1000))
    held = await call.api.remote_leases.grant(
        ttl * 1000, request.ID, caller=call.caller, timeout=call.timeout
    )
    if leases.seconds_left(held) < ttl:
        # Many clients ignore the TTL of this response, so try to restore what an election has
        # cost. The lease exists, so a renewal that fails must not make the call fail.
        timeout = min(deadline - trio.current_time(), ttl) / 2
        with suppress(NoQuorum, Busy):
            held = await leases.keep_alive(held.id, caller=call.caller, timeout=max(0, timeout))
    if (left := leases.seconds_left(held)) < 1:
        raise Failure(status.TIMED_OUT)
    return pb.LeaseResponse(header=call.port.header(), ID=held.id, TTL=left)


async def revoke(call: Call, request: Message) -> Message:
    lease = request.ID
    leases = call.api.leases
    if lease <= 0 or not await leases.revoke(lease, caller=call.caller, timeout=call.timeout):
        raise Failure(status.LEASE_NOT_FOUND)
    return pb.HeaderResponse(header=call.port.header())


async def keep_alive(call: Call) -> None:
    """Serve a keep-alive stream, responding in request order. A missing lease gets TTL 0."""
    while (request := await call.receive()) is not None:
        ids = [request.ID]
        ids += [each.ID for each in islice(iter(call.receive_now, None), _BATCH_SIZE - 1)]
        await call.turn(len(ids))
        await call.room()
        revision = call.api.intervals.revision  # taken first: the lease was alive at it
        ttls = await _renew(call, ids)
        header = call.port.header(revision)
        for lease in ids:
            response = pb.LeaseResponse(header=header, ID=lease, TTL=ttls.get(lease, 0))
            call.send_now(call.encode(response))


async def _renew(call: Call, ids: list[int]) -> dict[int, int]:
    """Renew the leases, and return the TTL for each one that exists.

    A renewal that leaves less than one second is repeated."""
    leases = call.api.leases
    deadline = trio.current_time() + call.timeout
    alive: dict[int, LeaseValidity] = {}
    ttls: dict[int, int] = {}
    due = {lease for lease in ids if lease > 0}
    while due:
        if (left := deadline - trio.current_time()) <= 0:
            raise Failure(status.TIMED_OUT)
        try:
            renewed = await leases.keep_all_alive([*due], caller=call.caller, timeout=left)
        except NoQuorum:  # after "no leader", etcd's library gives up some leases
            raise Failure(
                status.TIMED_OUT if call.api.endpoints.leader else status.NO_LEADER
            ) from None
        alive = {
            id_: held for id_, held in (alive | renewed).items() if isinstance(held, LeaseValidity)
        }
        ttls = {lease: leases.seconds_left(held) for lease, held in alive.items()}
        due = {lease for lease, ttl in ttls.items() if ttl < 1}
    return ttls


async def time_to_live(call: Call, request: Message) -> Message:
    found = None
    if request.ID > 0:
        found = await call.api.remote_leases.time_to_live(
            request.ID, keys=request.keys, caller=call.caller, timeout=call.timeout
        )
    response = pb.LeaseTimeToLiveResponse(header=call.port.header(), ID=request.ID, TTL=-1)
    if found is not None:
        response.TTL = found.left_ms // 1000
        response.grantedTTL = found.ttl_ms // 1000
        response.keys.extend(found.keys)
    return response


async def list_leases(call: Call, _: Message) -> Message:
    ids = await call.api.remote_leases.ids(caller=call.caller, timeout=call.timeout)
    return pb.LeaseLeasesResponse(header=call.port.header(), leases=[{"ID": each} for each in ids])
