"""The Auth service: `authenticate` issues tokens, which callers.py checks on later calls."""

from __future__ import annotations

from contextlib import suppress
from functools import partial

import trio

from raftd.api.auth import password_hash
from raftd.api.auth.client_list import MAX_NAME
from raftd.api.auth.logins import Login
from raftd.api.auth.recent_logins import Source
from raftd.errors import Busy, CallFailed
from raftd.etcd import status
from raftd.etcd.attempts import LoginSource
from raftd.etcd.call import Call
from raftd.etcd.messages import Message, pb
from raftd.etcd.status import Failure, Grpc, GrpcStatus

_CATCH_UP_TIMEOUT = 1.0
"""Seconds to wait for the cluster when looking up whether a client that needs no login has a
password."""


async def authenticate(call: Call, request: Message) -> Message:
    port = call.port
    connection = call.exchange.connection
    name = request.name[: MAX_NAME + 1]
    if port.admission.has_rights(connection.client) and not await _has_password(call, name):
        raise Failure(status.NO_AUTHENTICATION)
    logins = call.api.clients.logins
    deadline = trio.current_time() + call.timeout
    with trio.move_on_at(deadline):
        requester = await port.callers.requester_of(call)
        client = await logins.client(name, timeout=call.timeout)
        if not (client.password or port.admission.has_passwords):
            raise Failure(status.WRONG_PASSWORD)
        login = Login(name, client.stamp, 0)
        source = Source(LoginSource.anonymous(connection.client.host).network, name, client.stamp)
        async with logins.recent.after_first_check(source, requester):
            verified = logins.recent.find(source, request.password)
            if verified is None:
                await _check(call, requester, deadline, name, request.password, client.password)
                is_listed = partial(port.admission.accepts, login)
                verified = logins.recent.add(source, request.password, is_listed)
        if not await logins.is_reusable(verified.token, timeout=call.timeout):
            verified.token = await logins.issue(name, client, timeout=call.timeout)
        port.callers.recognize(connection, login)
        return pb.AuthenticateResponse(header=port.header(), token=verified.token)
    raise Failure(status.TIMED_OUT)


async def _check(
    call: Call, requester: LoginSource, deadline: float, name: str, password: str, hashed: str
) -> None:
    """Check a password with bcrypt. Raises Failure if it is wrong, or cannot be checked in time."""
    port = call.port
    host = call.exchange.connection.client.host
    matches = partial(port.scheduler.in_thread, password_hash.matches, password, hashed)
    in_turn = partial(port.attempts.check, requester, name, matches)
    try:
        is_right = await call.api.clients.logins.queue.run(requester, deadline, in_turn)
    except Busy as error:
        port.attempts.log(f"rejected a login from {host}: {error}")
        # Clients treat this code as temporary, unlike that of status.TOO_MANY_REQUESTS.
        raise Failure(GrpcStatus(Grpc.UNAVAILABLE, f"raftd: {error}")) from None
    if not is_right:
        # An unknown name may be a password that was typed into the wrong field.
        who = f'"{name}"' if hashed else "an unknown or passwordless user"
        port.attempts.log(f"wrong password for {who}, from {host}")
        raise Failure(status.WRONG_PASSWORD)


async def _has_password(call: Call, name: str) -> bool:
    """Return whether `name` has a password. Without a quorum, use this node's copy of the list."""
    if call.api.endpoints.leader is not None:
        with suppress(CallFailed):
            timeout = min(_CATCH_UP_TIMEOUT, call.timeout / 2)
            return bool((await call.api.clients.logins.client(name, timeout=timeout)).password)
    return call.port.admission.has_password(name)


def auth_status(call: Call, _: Message) -> None:
    admission = call.port.admission
    client = call.exchange.connection.client
    enabled = admission.has_passwords and (client.is_encrypted or admission.requires_login(client))
    call.reply(pb.AuthStatusResponse(header=call.port.header(), enabled=enabled, authRevision=1))
