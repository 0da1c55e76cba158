"""The Lease service.

etcd's clients count a TTL from the arrival of the response, and the leader from the arrival of the
request, plus a margin. So a renewal that took more than half of that margin is made again.
"""

from __future__ import annotations

import math
from itertools import islice

import trio

from raftd.api.sessions import Held
from raftd.etcd import status
from raftd.etcd.call import Call
from raftd.etcd.messages import Message, pb
from raftd.etcd.status import Failure, invalid

MAX_TTL = 9_000_000_000
_AT_ONCE = 256
"""Keep-alives of one stream that are under way together."""


async def grant(call: Call, request: Message) -> Message:
    if request.TTL > MAX_TTL:
        raise Failure(status.TTL_TOO_LARGE)
    if request.ID < 0:
        raise invalid("the ID of a lease must be positive, or 0 to get one")
    leases = call.api.leases
    ttl_ms = max(request.TTL, math.ceil(leases.least_ttl_ms / 1000)) * 1000
    held = await call.api.remote_leases.grant(
        ttl_ms, request.ID, caller=call.caller, timeout=call.timeout
    )
    if not leases.is_fresh(held) and not await _renew(call, [held.id]):
        raise Failure(status.TIMED_OUT)
    return pb.LeaseResponse(header=call.port.header(), ID=held.id, TTL=held.ttl_ms // 1000)


async def revoke(call: Call, request: Message) -> Message:
    lease, leases = request.ID, call.api.leases
    if lease <= 0 or not await leases.revoke(lease, caller=call.caller, timeout=call.timeout):
        raise Failure(status.LEASE_NOT_FOUND)
    return pb.HeaderResponse(header=call.port.header())


async def keep_alive(call: Call) -> None:
    """Responses are in the order of the requests. A lease that is gone has no TTL."""
    while (request := await call.receive()) is not None:
        ids = [request.ID]
        ids += [each.ID for each in islice(iter(call.receive_now, None), _AT_ONCE - 1)]
        await call.turn(len(ids))
        await call.room()
        revision = call.api.intervals.revision  # taken first: the lease was alive at it
        alive = await _renew(call, ids)
        header = call.port.header(revision)
        for lease in ids:
            ttl = alive[lease].ttl_ms // 1000 if lease in alive else 0
            call.send_now(call.encode(pb.LeaseResponse(header=header, ID=lease, TTL=ttl)))


async def _renew(call: Call, ids: list[int]) -> dict[int, Held]:
    """Returns those that exist. All of them were renewed a moment ago."""
    leases, deadline = call.api.leases, trio.current_time() + call.timeout
    alive: dict[int, Held] = {}
    due = {lease for lease in ids if lease > 0}
    while due:
        if (left := deadline - trio.current_time()) <= 0:
            raise Failure(status.TIMED_OUT)
        renewed = await leases.keep_all_alive([*due], caller=call.caller, timeout=left)
        alive = {id_: held for id_, held in (alive | renewed).items() if isinstance(held, Held)}
        due = {lease for lease, held in alive.items() if not leases.is_fresh(held)}
    return alive


async def time_to_live(call: Call, request: Message) -> Message:
    found = None
    if request.ID > 0:
        found = await call.api.remote_leases.time_to_live(
            request.ID, keys=request.keys, caller=call.caller, timeout=call.timeout
        )
    response = pb.LeaseTimeToLiveResponse(header=call.port.header(), ID=request.ID, TTL=-1)
    if found is not None:
        response.TTL, response.grantedTTL = found.left_ms // 1000, found.ttl_ms // 1000
        response.keys.extend(found.keys)
    return response


async def list_leases(call: Call, _: Message) -> Message:
    ids = await call.api.remote_leases.ids(caller=call.caller, timeout=call.timeout)
    return pb.LeaseLeasesResponse(header=call.port.header(), leases=[{"ID": each} for each in ids])
