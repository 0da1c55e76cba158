"""io.raftd.Leases: translates the parameters and replies of raftd.api.leases.leases."""

from __future__ import annotations

import math
from collections.abc import Sequence
from contextlib import AbstractContextManager, nullcontext

import msgspec

from raftd.api.base.limits import DEFAULT_TIMEOUT_MS, timeout_seconds, within
from raftd.api.leases import leases as api
from raftd.api.leases.confirmation import confirm_locks
from raftd.api.leases.locks import Locks
from raftd.api.leases.sessions import LeaseValidity, ServedSession
from raftd.errors import NODE_REPLACED, LeaseLost
from raftd.state_machine.kv.queries import Claim, Lease
from raftd.varlink.handlers.call import Call, Reply
from raftd.varlink.protocol import EXPECTED_MORE, CallError
from raftd.workloads.keys import UNITS


class Leases:
    def __init__(self, leases: api.Leases, locks: Locks) -> None:
        self._leases = leases
        self._locks = locks

    async def grant(self, call: Call, ttl_ms: int, timeout_ms: int | None) -> Reply:
        timeout = timeout_seconds(timeout_ms, DEFAULT_TIMEOUT_MS)
        return _held(await self._leases.grant(ttl_ms, caller=call.caller, timeout=timeout))

    async def keep_alive(
        self, call: Call, lease: int, grace: bool | None, timeout_ms: int | None
    ) -> Reply:
        within("lease", lease)
        timeout = timeout_seconds(timeout_ms, DEFAULT_TIMEOUT_MS)
        renew = self._leases.extend if grace else self._leases.keep_alive
        return _held(await renew(lease, caller=call.caller, timeout=timeout))

    async def revoke(self, call: Call, lease: int, timeout_ms: int | None) -> Reply:
        within("lease", lease)
        timeout = timeout_seconds(timeout_ms, DEFAULT_TIMEOUT_MS)
        return {"existed": await self._leases.revoke(lease, caller=call.caller, timeout=timeout)}

    async def close(self, call: Call, lease: int, reason: str, timeout_ms: int | None) -> Reply:
        within("lease", lease)
        timeout = timeout_seconds(timeout_ms, DEFAULT_TIMEOUT_MS)
        return {
            "existed": await self._leases.close(lease, reason, caller=call.caller, timeout=timeout)
        }

    async def list(self, call: Call, stale: bool | None, timeout_ms: int | None) -> Reply:
        timeout = timeout_seconds(timeout_ms, DEFAULT_TIMEOUT_MS)
        found = await self._leases.list(stale=stale is True, caller=call.caller, timeout=timeout)
        return {"leases": [*map(_fields, found)]}

    async def locks(
        self, call: Call, lock: bytes | None, stale: bool | None, timeout_ms: int | None
    ) -> Reply:
        timeout = timeout_seconds(timeout_ms, DEFAULT_TIMEOUT_MS)
        found = await self._locks.list(
            lock, stale=stale is True, caller=call.caller, timeout=timeout
        )
        return {"claims": [*map(_fields, found)]}

    async def find_standby(
        self, call: Call, unit: str, lease: int, allow_drained: bool | None, timeout_ms: int | None
    ) -> Reply:
        timeout = timeout_seconds(timeout_ms, DEFAULT_TIMEOUT_MS)
        node = await self._locks.find_standby(
            unit, lease, allow_drained=allow_drained is True, caller=call.caller, timeout=timeout
        )
        return {"node": node}

    async def hand_over(
        self, call: Call, unit: str, lease: int, reason: str, timeout_ms: int | None
    ) -> Reply:
        timeout = timeout_seconds(timeout_ms, DEFAULT_TIMEOUT_MS)
        result = await self._locks.hand_over(
            unit, lease, reason, caller=call.caller, timeout=timeout
        )
        return {"result": result}

    async def confirm_locks(
        self, call: Call, lease: int, units: Sequence[str], token: int, timeout_ms: int | None
    ) -> Reply:
        timeout = timeout_seconds(timeout_ms, DEFAULT_TIMEOUT_MS)
        names = [f"{UNITS}{unit}".encode() for unit in units]
        held = await confirm_locks(
            self._leases, self._locks, lease, names, token, caller=call.caller, timeout=timeout
        )
        return _held(held)

    async def session(
        self,
        call: Call,
        resume: int | None,
        lock: bytes | None,
        holders: int | None,
        process: bytes | None,
        file: bool | None,
        keep: bool | None,
        ttl_ms: int | None,
        reserve_ms: int | None,
        timeout_ms: int | None,
        node_id: str | None,
    ) -> Reply:
        """Stream a session's state. Writes never time out, because a client that does not read the
        replies may still rely on its session."""
        if call.send is None:
            raise CallError(EXPECTED_MORE)
        within("resume", resume)
        own_id = self._leases.node_id
        if resume is not None and node_id not in {None, own_id}:
            raise LeaseLost(resume, NODE_REPLACED)  # a new cluster reuses the IDs of leases
        if lock is not None:
            self._locks.check(lock, holders, caller=call.caller)
            if resume is None:
                self._locks.check_node(caller=call.caller)
        async with self._leases.session(
            caller=call.caller,
            resume=resume,
            ttl_ms=ttl_ms,
            reserve_ms=reserve_ms or 0,
            timeout=timeout_seconds(timeout_ms, DEFAULT_TIMEOUT_MS),
            has_left=call.has_left,
            keep=keep is True,
            with_file=file is True,
        ) as session:
            with self._leases.files.descriptors(session.id) as files:
                first_reply = {**_state(session), "node_id": own_id}
                await call.send(first_reply, timeout=math.inf, files=files)
            queue: AbstractContextManager[None] = nullcontext()
            if lock is not None:
                queue = self._locks.queue(
                    lock, session, process or b"", caller=call.caller, holders=holders or 1
                )
            with queue:
                while True:
                    await session.next()
                    await call.send(_state(session), timeout=math.inf)


def _fields(found: Lease | Claim) -> Reply:
    fields = msgspec.structs.asdict(found) | {"closed": found.closed or None}
    fields.pop("privileged", None)
    for optional in ("client", "direct"):
        if not fields.get(optional):
            fields.pop(optional, None)
    return fields


def _held(held: LeaseValidity) -> Reply:
    return {"lease": held.id, "ttl_ms": held.ttl_ms, "until_ms": held.until_ms}


def _state(session: ServedSession) -> Reply:
    held = _held(session.held)
    place = session.place
    if session.is_direct:
        held = {**held, "direct": True}
    if place is None:
        return held
    return {**held, "waiting": place.before} if place.before else {**held, "token": place.token}
