"""`Callers.begin` authenticates a call by its token, or else by its connection, and starts it.

A call keeps the rights with which it began. When a client's password or rights change, the calls
that use its tokens are therefore ended. admission.py does the same for certificates.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import NamedTuple
from weakref import WeakKeyDictionary

import msgspec
import trio

from raftd.api.api import Api
from raftd.api.auth.clients import PAUSE
from raftd.api.auth.logins import Login, is_token
from raftd.errors import CallFailed
from raftd.etcd import status
from raftd.etcd.admission import Admission
from raftd.etcd.attempts import LoginSource
from raftd.etcd.call import MAX_STREAMED_BYTES, Call
from raftd.etcd.messages import pb
from raftd.etcd.status import Failure, Grpc, GrpcStatus
from raftd.etcd.watch import NO_WATCH, watch
from raftd.http.connection import Connection
from raftd.http.listener import Listener
from raftd.scheduler.turns import Owner

UPKEEP_INTERVAL = 60.0
MAX_ANONYMOUS_CALLS = 256
"""The limit on concurrent calls from clients that have not logged in. Their requests must also be
small, so that they cannot use up the memory of authenticated clients."""
_PUBLIC = {"Auth/Authenticate", "Cluster/MemberList"}
"""Methods that need no login and ignore tokens, like /health and /version. Patroni 3.0 lists the
members before it logs in, and again with an expired token. etcd requires a login for MemberList
since 3.5.28."""
_TOKEN_HEADERS = (b"token", b"grpc-metadata-token", b"authorization")
_CHANGED = GrpcStatus(Grpc.UNAVAILABLE, "raftd: this client's password or permissions have changed")
"""UNAVAILABLE makes clients log in again and resume their watches."""


class _Proof(NamedTuple):
    """The token of a call, and the rights that it had when the call began."""

    token: bytes
    login: Login
    rights: object


class Callers:
    """Tracks the calls and connections of the port that have presented a token."""

    def __init__(self, api: Api, admission: Admission, listener: Listener) -> None:
        self._logins = api.clients.logins
        self._admission = admission
        self._budget = listener.budget
        self._calls: WeakKeyDictionary[Call, _Proof] = WeakKeyDictionary()
        """Calls that were authenticated by a token. They end if the password or rights change."""
        self._connections: WeakKeyDictionary[Connection, Login] = WeakKeyDictionary()
        """The latest login on each connection. It affects only limits, and grants no rights."""
        self._anonymous_calls: list[Call] = []
        """Open calls that count against MAX_ANONYMOUS_CALLS, oldest first."""
        admission.on_change = self._end_outdated

    def begin(self, call: Call) -> None:
        """Authenticate and start `call`, which so far has the rights of its connection."""
        connection = call.exchange.connection
        must_log_in = self._admission.requires_login(connection.client)
        if not must_log_in and call.exchange.headers.keys().isdisjoint(_TOKEN_HEADERS):
            call.begin()
            return
        token = _token_of(call)
        if not call.method.paths or call.method.name in _PUBLIC:
            call.begin()
            if must_log_in and self._logged_in(connection) is None:
                self._limit(call)
        elif is_token(token):
            self._begin_with(call, token)
        elif token and (must_log_in or self._admission.has_passwords):
            _refuse(call, status.INVALID_TOKEN)
        elif must_log_in:
            _refuse(call, status.NO_LOGIN)
        else:  # like etcd, a cluster without passwords ignores what a proxy puts into the header
            call.begin()

    def _begin_with(self, call: Call, token: bytes) -> None:
        login = self._logins.remembered(token)
        if login is not None and self._admission.accepts(login):
            self._grant(call, token, login)
            call.begin()
        else:
            call.spawn(partial(self._begin_when_found, call, token))

    async def _begin_when_found(self, call: Call, token: bytes) -> None:
        login = await self._logins.find(token, stale=True, timeout=call.timeout)
        if login is None or not self._admission.accepts(login):
            login = await self._find_after_catching_up(token, call.timeout)
        if login is None:
            call.port.scheduler.soon(partial(_refuse, call, status.INVALID_TOKEN))
        else:
            self._grant(call, token, login)
            call.port.scheduler.soon(call.begin)

    async def _find_after_catching_up(self, token: bytes, timeout: float) -> Login | None:
        """Look up a token with a linearizable read, and wait for the client list to catch up.

        Another node may have just issued the token, for a password that is equally new."""
        with trio.move_on_after(timeout):
            login = await self._logins.find(token, stale=False, timeout=timeout)
            while login is not None and not self._admission.accepts(login):
                if (await self._logins.client(login.client, timeout=timeout)).stamp != login.stamp:
                    return None
                await trio.sleep(PAUSE)
            return login
        raise Failure(status.TIMED_OUT)

    def _grant(self, call: Call, token: bytes, login: Login) -> None:
        connection = call.exchange.connection
        call.caller = self._admission.caller_named(login.client, connection.client.host)
        self._calls[call] = _Proof(token, login, self._admission.rights_of(login.client))
        self._logins.use(token, login)
        self.recognize(connection, login)

    def recognize(self, connection: Connection, login: Login) -> None:
        """Mark the connection as authenticated, which lifts the limits for anonymous clients."""
        self._connections[connection] = login
        if not connection.owner.uid and connection in self._budget.connections:
            self._budget.discard(connection)
            connection.owner = Owner(login.client, connection.owner.pid)
            self._budget.add(connection)

    def _logged_in(self, connection: Connection) -> Login | None:
        login = self._connections.get(connection)
        return login if login is not None and self._admission.accepts(login) else None

    async def requester_of(self, call: Call) -> LoginSource:
        """Identify the source of a login attempt, for rate limiting.

        etcd's client library logs in for each stream, and sends its previous token when it does."""
        connection = call.exchange.connection
        token = _token_of(call)
        if connection.client.certificate and self._admission.has_rights(connection.client):
            return LoginSource(connection.client.name)
        login = self._logged_in(connection)
        if login is None and is_token(token):
            login = await self._logins.find(token, stale=True, timeout=call.timeout)
        if login is None or not self._admission.accepts(login):
            return LoginSource.anonymous(connection.client.host)
        self.recognize(connection, login)
        return LoginSource(login.client)

    def _limit(self, call: Call) -> None:
        exchange = call.exchange
        if exchange.on_input is not None:
            exchange.on_input = partial(_if_small, call, exchange.on_input)
        self._anonymous_calls = [each for each in self._anonymous_calls if self._is_anonymous(each)]
        self._anonymous_calls.append(call)
        if len(self._anonymous_calls) > MAX_ANONYMOUS_CALLS:
            self._anonymous_calls.pop(0).end(status.TOO_MANY_REQUESTS)

    def _is_anonymous(self, call: Call) -> bool:
        return not (call.exchange.is_gone or self._logged_in(call.exchange.connection))

    def _end_outdated(self) -> None:
        admission = self._admission
        for call, (_, login, rights) in list(self._calls.items()):
            if not admission.accepts(login) or admission.rights_of(login.client) != rights:
                del self._calls[call]
                call.end(_CHANGED)

    async def keep_tokens(self) -> None:
        """Until cancelled, renew the tokens of open streams, and delete those that have expired."""
        while True:
            await trio.sleep(UPKEEP_INTERVAL)
            self._use_tokens_of_streams()
            with suppress(CallFailed):
                await self._logins.sweep()

    def _use_tokens_of_streams(self) -> None:
        for call, proof in list(self._calls.items()):
            if not call.exchange.is_gone:
                self._logins.use(proof.token, proof.login)


def _token_of(call: Call) -> bytes:
    own, forwarded, authorization = (
        call.exchange.headers.get(each, b"") for each in _TOKEN_HEADERS
    )
    return own or forwarded or authorization.removeprefix(b"Bearer ")


def _if_small(call: Call, proceed: Callable[[], object]) -> None:
    if len(call.exchange.body) > MAX_STREAMED_BYTES:
        call.end(status.TOO_LARGE)
    else:
        proceed()


def _refuse(call: Call, why: GrpcStatus) -> None:
    if call.method.handler is watch:
        handler = partial(_refuse_watches, why)
        call.method = msgspec.structs.replace(call.method, handler=handler)
        call.begin()
    else:
        call.end(why)


async def _refuse_watches(why: GrpcStatus, call: Call) -> None:
    """Accept the stream as etcd does, and cancel each watch with the reason that clients expect."""
    while (request := await call.receive()) is not None:
        if request.HasField("create_request"):
            refusal = pb.WatchResponse(
                header=call.port.header(),
                watch_id=NO_WATCH,
                created=True,
                canceled=True,
                cancel_reason=status.as_reason(why),
            )
            await call.send(refusal)
