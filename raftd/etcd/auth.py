"""The Auth service: `authenticate` and `auth_status`. callers.py accepts the tokens."""

from __future__ import annotations

from contextlib import suppress
from functools import partial

import trio

from raftd.api import password_hash
from raftd.api.client_list import MAX_NAME
from raftd.api.logins import Login
from raftd.errors import CallFailed
from raftd.etcd import status
from raftd.etcd.call import Call
from raftd.etcd.messages import Message, pb
from raftd.etcd.status import Failure

_PATIENCE = 1.0
"""Seconds for which a caller that needs no login waits to learn whether it has a password."""


async def authenticate(call: Call, request: Message) -> Message:
    port, connection, name = call.port, call.exchange.connection, request.name[: MAX_NAME + 1]
    if port.admission.has_rights(connection.client) and not await _has_password(call, name):
        raise Failure(status.NO_AUTHENTICATION)
    with trio.move_on_after(call.timeout):
        asker = await port.callers.asker_of(call)
        client = await call.api.clients.logins.client(name, timeout=call.timeout)
        if not (client.password or port.admission.has_passwords):
            raise Failure(status.WRONG_PASSWORD)
        matches = password_hash.matches, request.password, client.password
        if not await port.attempts.check(asker, name, partial(port.scheduler.in_thread, *matches)):
            # An unknown name may be a password that was typed into the wrong field.
            who = f'"{name}"' if client.password else "a name that has none"
            port.attempts.log(f"wrong password for {who}, from {connection.client.host}")
            raise Failure(status.WRONG_PASSWORD)
        token = await call.api.clients.logins.issue(name, client, timeout=call.timeout)
        port.callers.recognize(connection, Login(name, client.stamp, 0))
        return pb.AuthenticateResponse(header=port.header(), token=token)
    raise Failure(status.TIMED_OUT)


async def _has_password(call: Call, name: str) -> bool:
    """Without a quorum, this node's list decides."""
    if call.api.endpoints.leader is not None:
        with suppress(CallFailed):
            timeout = min(_PATIENCE, call.timeout / 2)
            return bool((await call.api.clients.logins.client(name, timeout=timeout)).password)
    return call.port.admission.has_password(name)


def auth_status(call: Call, _: Message) -> None:
    enabled = call.port.admission.has_passwords
    call.reply(pb.AuthStatusResponse(header=call.port.header(), enabled=enabled, authRevision=1))
