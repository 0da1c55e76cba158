"""Descriptions of the key-value store's commands that are safe to print, whatever they contain."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import assert_never

from raftd.state_machine.kv.commands import (
    Assign,
    Command,
    Compact,
    Compare,
    Condition,
    Delete,
    DeletePrefix,
    ForClient,
    Get,
    LeaseAge,
    LeaseClose,
    LeaseCommand,
    LeaseEnd,
    LeaseExpire,
    LeaseGrant,
    LeaseRevoke,
    OnBehalf,
    Operation,
    Put,
    Range,
    Remove,
    Select,
    Transaction,
    Trim,
    Txn,
    decode_command,
)
from raftd.state_machine.kv.intervals import NO_END

_SHOWN = 40
"""How many characters of a key are shown."""
_PARTS = 3
"""How many comparisons and operations of a transaction are shown."""
_PLAIN = re.compile(r"(?!0x)[\w./:@%+=~-]+")
"""Keys that need no quotes."""


def describe(body: bytes) -> str:
    """Describe the encoded command in one line of printable characters."""
    try:
        return in_words(decode_command(body))
    except (ValueError, RecursionError):
        return f"no command of the key-value store ({_size(body)})"


def in_words(command: Command | ForClient) -> str:
    """Describe `command` in one line of printable characters."""
    match command:
        case Txn() | Transaction():
            return _transaction(command)
        case OnBehalf(inner, _, client):
            return in_words(inner) + (f" (client {show(client.encode())})" if client else "")
        case Compact():
            return f"compact the history of etcd's clients up to revision {command.revision}"
        case Trim():
            return f"trim the history up to revision {command.revision}"
        case LeaseGrant() | LeaseRevoke() | LeaseEnd() | LeaseAge() | LeaseClose() | LeaseExpire():
            return _about_leases(command)
        case _:
            return _operation(command)


def _transaction(txn: Txn | Transaction) -> str:
    parts = []
    if txn.compare:
        parts.append(f"if {_listed([_condition(each) for each in txn.compare], ' and ')}")
    parts.append(_listed([_operation(each) for each in txn.then], "; ") or "do nothing")
    if txn.otherwise:
        parts.append(f"else {_listed([_operation(each) for each in txn.otherwise], '; ')}")
    return ": ".join(parts[:2]) + "".join(f"; {part}" for part in parts[2:])


def _operation(operation: Operation | Select | Assign | Remove | Transaction) -> str:  # noqa: PLR0911
    match operation:
        case Put(key, value, lease):
            return f"put {show(key)}, {_size(value)}{f', lease {lease}' if lease else ''}"
        case Delete(key):
            return f"delete {show(key)}"
        case DeletePrefix(prefix):
            return f"delete all keys that begin with {show(prefix)}"
        case Get(key):
            return f"get {show(key)}"
        case Range(prefix):
            return f"list {show(prefix)}"
        case Select() | Assign() | Remove():
            return _on_interval(operation)
        case Txn() | Transaction():
            return "a transaction"
        case _ as never:
            assert_never(never)


def _on_interval(operation: Select | Assign | Remove) -> str:
    if isinstance(operation, Assign):
        value = "the same value" if operation.keep_value else _size(operation.value)
        lease = f", lease {operation.lease}" if operation.lease else ""
        lease = ", the same lease" if operation.keep_lease else lease
        return f"put {show(operation.key)}, {value}{lease}"
    return f"{'get' if isinstance(operation, Select) else 'delete'} {_keys(operation)}"


def _keys(part: Compare | Condition | Select | Remove) -> str:
    if isinstance(part, Compare) or not part.end:
        return show(part.key)
    end = "on" if part.end == NO_END else f"to before {show(part.end)}"
    return f"all keys from {show(part.key)} {end}"


def _about_leases(command: LeaseCommand) -> str:
    match command:
        case LeaseGrant(ttl_ms, id_):
            return f"grant {f'lease {id_}' if id_ else 'a lease'} of {_seconds(ttl_ms)}"
        case LeaseRevoke(ids):
            return f"revoke {_leases(ids)}"
        case LeaseEnd(_, leases):
            return f"end {_leases([id_ for id_, _ in leases])}, which nobody has kept alive"
        case LeaseAge(_, leases):
            ages = [f"lease {id_} is {_seconds(age_ms)} old" for id_, _, age_ms in leases]
            return _listed(ages, ", ") or "no lease has become older"
        case LeaseClose(id_, reason):
            return f"close lease {id_}: {show(reason.encode())}"
        case LeaseExpire(ids):
            return f"close {_leases(ids)}, which no majority has renewed in time"


def _leases(ids: Sequence[int]) -> str:
    return f"{'lease' if len(ids) == 1 else 'leases'} {_listed([str(id_) for id_ in ids], ', ')}"


def _seconds(milliseconds: int) -> str:
    return f"{milliseconds / 1000:.10g} s"


def _condition(compare: Compare | Condition) -> str:
    """Describe a comparison. Values are not shown, because they may be secret or long."""
    operand = compare.operand
    shown = _size(operand) if isinstance(operand, bytes) else str(operand)
    return f"{compare.subject} of {_keys(compare)} {compare.sign} {shown}"


def _listed(parts: list[str], separator: str) -> str:
    if len(parts) > _PARTS:
        parts = [*parts[:_PARTS], f"{len(parts) - _PARTS} more"]
    return separator.join(parts)


def show(key: bytes) -> str:
    """Format and shorten `key`: bare if it is a plain word, in quotes if it is other printable
    text, and otherwise in hexadecimal."""
    try:
        text = key.decode()
    except UnicodeDecodeError:
        text = "\0"
    if text.isprintable():
        end = "…" if len(text) > _SHOWN else ""
        if _PLAIN.fullmatch(text):
            return f"{text[:_SHOWN]}{end}"
        # A quote or backslash inside is escaped, so that where the key ends is never in doubt.
        shown = text[:_SHOWN].replace("\\", "\\\\").replace('"', '\\"')
        return f'"{shown}{end}"'
    end = "…" if len(key) > _SHOWN // 2 else ""
    return f"0x{key[: _SHOWN // 2].hex()}{end}"


def _size(value: bytes) -> str:
    return f"{len(value)} byte{'' if len(value) == 1 else 's'}"
