"""Rejects commands that no node could decode, or that every node would find invalid."""

from __future__ import annotations

import msgspec

from raftd.api.base.limits import within
from raftd.errors import Invalid
from raftd.state_machine.kv import commands, transacting
from raftd.state_machine.kv.commands import MAX_REASON, BaseCommand
from raftd.state_machine.kv.transactions import KEY_PROBLEM, MAX_KEY_BYTES, problem_with


def validate(command: BaseCommand) -> None:
    """Raise Invalid if `command` must not be appended to the log."""
    if isinstance(command, (commands.Put, commands.Delete)):
        if not 0 < len(command.key) <= MAX_KEY_BYTES:
            raise Invalid(KEY_PROBLEM)
        if isinstance(command, commands.Delete) or not command.lease:
            return  # the usual case
    elif isinstance(command, commands.Transaction):
        _validate_transaction(command)
        return
    elif isinstance(command, commands.Txn):
        if (problem := problem_with(command)) is not None:
            raise Invalid(problem)
    elif isinstance(command, commands.Read | commands.DeletePrefix | transacting.Step):
        raise Invalid("this operation is only allowed in a transaction")
    if isinstance(command, commands.Compact):
        validate_numbers(command)
    else:
        _numbers(command)


def _validate_transaction(txn: commands.Transaction) -> None:
    if transacting.is_compare_and_put(txn):
        return
    if (problem := problem_with(txn)) is not None:
        raise Invalid(problem)
    for part in transacting.parts(txn):
        validate_numbers(part)


def validate_numbers(part: msgspec.Struct) -> None:
    """Raise Invalid unless each integer field fits in a signed 64-bit integer."""
    for name, value in zip(part.__struct_fields__, msgspec.structs.astuple(part), strict=True):
        if value and isinstance(value, int):
            within(name, value, -(2**63))


def _numbers(command: BaseCommand) -> None:
    match command:
        case commands.Put():
            within("lease", command.lease, 0)
        case commands.Range() | commands.DeletePrefix():
            within("limit", command.limit, 0)
        case commands.Txn():
            for compare in command.compare:
                if isinstance(compare.operand, int):
                    within(compare.subject, compare.operand, -(2**63))
            for operation in (*command.then, *command.otherwise):
                _numbers(operation)
        case commands.LeaseGrant():
            within("ttl_ms", command.ttl_ms)
            within("lease", command.id, 0)
        case commands.LeaseRevoke():
            within("lease", min(command.ids, default=0), 0)
            within("lease", max(command.ids, default=0), 0)
        case commands.LeaseClose():
            within("lease", command.id, 0)
            within("reason", len(command.reason), 1, MAX_REASON)
