"""`Proposals.propose` appends a caller's command to the log, if it is valid and permitted.

From feature level 2 on, a command is wrapped in `OnBehalf` if that can affect its result. Below
level 2, a linearizable query checks the guards first, and the user's later commands wait behind it.
From level 4 on, a remote client's command is wrapped in `OnBehalfOfClient`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from functools import partial

import trio

from raftd import errors
from raftd.api.base.access import DAEMON, Caller, check_command, limits_for
from raftd.api.kv.validation import validate
from raftd.errors import Code
from raftd.node.node import Node
from raftd.scheduler.future import Future
from raftd.state_machine import features
from raftd.state_machine.kv import guards, queries
from raftd.state_machine.kv.commands import (
    BaseCommand,
    Declined,
    ForClient,
    LeaseGrant,
    OnBehalf,
    OnBehalfOfClient,
    Put,
    Txn,
    decode_result,
    encode,
)

_PASSED = encode(queries.Vetted())


def refusal(code: str, reason: str) -> errors.CallFailed:
    """Return the exception for a refusal by the state machine."""
    if code == Code.NOT_PERMITTED:
        return errors.NotPermitted(reason)
    return errors.Refused(reason, code=code)


def _came_after_upgrade(applied: bytes) -> bool:
    result = decode_result(applied)
    return isinstance(result, Declined) and result.code == Code.NOT_UPGRADED


class Proposals:
    def __init__(self, node: Node) -> None:
        self._node = node
        self._vetted: dict[Caller, deque[tuple[Future[bytes], Callable[[], None]]]] = {}
        """Each caller's commands that wait for the guards: the pending check and a continuation."""

    def propose(self, command: BaseCommand, *, caller: Caller, timeout: float) -> Future[bytes]:
        """Check and propose a command. The future yields the state machine's encoded result."""
        is_guarded = False
        try:
            validate(command)
            if not caller.is_administrator:
                check_command(caller, command)
                is_guarded = not caller.client and guards.concern(command)
        except errors.CallFailed as error:
            return Future.failed(error)
        must_ask = is_guarded and not self._has_level
        if must_ask or (self._vetted and caller in self._vetted):
            return self._vet(command, caller, timeout, is_guarded)
        return self._send(command, caller, timeout, is_guarded)

    @property
    def _has_level(self) -> bool:
        return self._node.feature_level >= OnBehalf.feature_level

    def _send(
        self, command: BaseCommand, caller: Caller, timeout: float, is_guarded: bool
    ) -> Future[bytes]:
        if caller.client:
            assert isinstance(command, ForClient)
            return self._send_for_client(command, caller, timeout)
        level = command.feature_level
        if self._needs_wrapping(command, is_guarded):
            assert isinstance(command, ForClient)
            command = OnBehalf(command, DAEMON.uid)
        return self._send_at(max(level, command.feature_level), command, caller, timeout)

    def _send_at(
        self, level: int, command: BaseCommand, caller: Caller, timeout: float
    ) -> Future[bytes]:
        if level and (reason := features.refusal(level, self._node.feature_level)):
            return Future.failed(errors.Refused(reason, code=Code.NOT_UPGRADED))
        return self._node.propose(encode(command), uid=caller.uid, timeout=timeout)

    def _send_for_client(self, command: ForClient, caller: Caller, timeout: float) -> Future[bytes]:
        fields = command, DAEMON.uid, caller.client, limits_for(caller, command)
        if self._node.feature_level >= OnBehalfOfClient.feature_level:
            checked = OnBehalfOfClient(*fields, caller.entry_revision)
            return self._node.propose(encode(checked), uid=caller.uid, timeout=timeout)
        deadline = trio.current_time() + timeout
        result: Future[bytes] = Future()

        def applied(answer: Future[bytes]) -> None:
            if answer.error is None and _came_after_upgrade(answer.result()):
                self._node.core.scheduler.in_task(
                    self._send_again, command, caller, deadline, failures=(errors.CallFailed,)
                ).when_done(result.follow)
            else:
                result.follow(answer)

        level = max(command.feature_level, OnBehalf.feature_level)
        self._send_at(level, OnBehalf(*fields), caller, timeout).when_done(applied)
        return result

    async def _send_again(self, command: ForClient, caller: Caller, deadline: float) -> bytes:
        """Repeat a command that had no effect, because feature level 4 has overtaken it."""
        with trio.move_on_at(deadline) as wait:
            await self._node.until_feature_level(OnBehalfOfClient.feature_level)
        if wait.cancelled_caught:
            raise errors.Busy("this node is behind the leader; use another node")
        return await self._send_for_client(command, caller, deadline - trio.current_time())

    def _needs_wrapping(self, command: BaseCommand, is_guarded: bool) -> bool:
        """Return whether a local user's command must be wrapped in `OnBehalf`."""
        if command.feature_level and isinstance(command, ForClient):
            return True
        may_be_refused = (
            command.lease if isinstance(command, Put) else isinstance(command, Txn | LeaseGrant)
        )
        return bool(is_guarded or may_be_refused) and self._has_level

    def _vet(
        self, command: BaseCommand, caller: Caller, timeout: float, is_guarded: bool
    ) -> Future[bytes]:
        deadline = trio.current_time() + timeout
        result: Future[bytes] = Future()
        answer = Future.done(_PASSED)
        if is_guarded and not self._has_level:
            assert isinstance(command, ForClient)
            query = encode(queries.Vet(command, DAEMON.uid))
            answer = self._node.read(query, stale=False, timeout=timeout, reader=caller.reader)

        def proceed() -> None:
            if answer.error is not None:
                result.fail(answer.error)
            elif (found := queries.decode_answer(answer.result())).code and not self._has_level:
                result.fail(refusal(found.code, found.reason))
            elif (left := deadline - trio.current_time()) <= 0:
                result.fail(errors.Busy("timed out waiting for earlier writes to be checked"))
            else:
                self._send(command, caller, left, is_guarded).when_done(result.follow)

        self._vetted.setdefault(caller, deque()).append((answer, proceed))
        answer.when_done(partial(self._send_vetted, caller))
        return result

    def _send_vetted(self, caller: Caller, _: Future[bytes]) -> None:
        while (waiting := self._vetted.get(caller)) and waiting[0][0].is_done:
            proceed = waiting.popleft()[1]
            if not waiting:
                del self._vetted[caller]
            proceed()
