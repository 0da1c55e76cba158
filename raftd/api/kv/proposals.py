"""`Proposals.propose` appends a caller's command to the log, if it is valid and permitted.

A local user's command is wrapped in `OnBehalf` if that can affect its result. A remote client's
command is always wrapped in `OnBehalfOfClient`.
"""

from __future__ import annotations

from raftd import errors
from raftd.api.base.access import DAEMON, Caller, check_command, limits_for
from raftd.api.kv.validation import validate
from raftd.errors import Code
from raftd.node.node import Node
from raftd.scheduler.future import Future
from raftd.state_machine import features
from raftd.state_machine.kv import guards
from raftd.state_machine.kv.commands import (
    BaseCommand,
    ForClient,
    LeaseGrant,
    OnBehalf,
    OnBehalfOfClient,
    Put,
    Txn,
    encode,
)


def refusal(code: str, reason: str) -> errors.CallFailed:
    """Return the exception for a refusal by the state machine."""
    if code == Code.NOT_PERMITTED:
        return errors.NotPermitted(reason)
    return errors.Refused(reason, code=code)


class Proposals:
    def __init__(self, node: Node) -> None:
        self._node = node

    def propose(self, command: BaseCommand, *, caller: Caller, timeout: float) -> Future[bytes]:
        """Check and propose a command. The future yields the state machine's encoded result."""
        try:
            validate(command)
            if not caller.is_administrator:
                check_command(caller, command)
            if command.feature_level > features.BASELINE:  # `Writes` waits for the baseline
                self._check_level(command.feature_level)
        except errors.CallFailed as error:
            return Future.failed(error)
        body = encode(_wrapped(command, caller))
        return self._node.propose(body, uid=caller.uid, timeout=timeout)

    def _check_level(self, level: int) -> None:
        if reason := features.refusal(level, self._node.feature_level):
            raise errors.Refused(reason, code=Code.NOT_UPGRADED)


def _wrapped(command: BaseCommand, caller: Caller) -> BaseCommand:
    """Return the command as it enters the log."""
    if caller.client:
        assert isinstance(command, ForClient)
        limits = limits_for(caller, command)
        return OnBehalfOfClient(command, DAEMON.uid, caller.client, limits, caller.entry_revision)
    if _needs_wrapping(command, caller):
        assert isinstance(command, ForClient)
        return OnBehalf(command, DAEMON.uid)
    return command


def _needs_wrapping(command: BaseCommand, caller: Caller) -> bool:
    """Return whether a local user's command must be wrapped in `OnBehalf`."""
    if command.feature_level and isinstance(command, ForClient):
        return True
    if not caller.is_administrator and guards.concern(command):
        return True
    if isinstance(command, Put):
        return bool(command.lease)
    return isinstance(command, Txn | LeaseGrant)
