"""Converts messages to and from the JSON of etcd's gateway: `first_value`, `from_json`, `to_json`.

Output uses the field names of the .proto file, integers as strings, bytes in base64 and enums by
name, and omits default values. Input may also use camelCase names, and numbers for integers and
enums. Unknown fields are ignored. protobuf's json_format is not used, because it drops characters
that are not base64, which would silently change keys.
"""

from __future__ import annotations

import json
import re
from binascii import a2b_base64, b2a_base64
from collections.abc import Callable
from decimal import Decimal
from functools import cache, partial
from typing import Any

import msgspec

from raftd.etcd.messages import ONEOF, REPEATED, Message
from raftd.etcd.status import invalid

MAX_DEPTH = 32
MAX_VALUES = 20_000
"""Values per request. Each takes about 100 bytes of memory, but as few as 3 bytes of text."""
_LONG_LIST = 100
_INTEGER = re.compile(r"-?[0-9]{1,20}")
_URL_SAFE = bytes.maketrans(b"-_", b"+/")
_decode = json.JSONDecoder(parse_float=Decimal).raw_decode


def first_value(data: bytes | bytearray) -> tuple[object, int]:
    """Parse the first JSON value in `data`, and return it with its end offset. Raises Failure."""
    if data.count(b",") + data.count(b"[") + data.count(b"{") > MAX_VALUES:
        raise invalid(f"the request has more than {MAX_VALUES} JSON values")
    text = data.decode("latin-1")  # a character for each byte; no field of a request is text
    try:
        return _decode(text, len(text) - len(text.lstrip(" \t\r\n")))
    except RecursionError:
        raise invalid("the request is nested too deeply") from None
    except json.JSONDecodeError as error:
        raise invalid(f"the request is not valid JSON: {error}") from None
    except (ValueError, ArithmeticError):
        raise invalid("the request contains a number that is too large") from None


def from_json(kind: Any, value: object) -> Message:
    """Build a message of type `kind` from parsed JSON. Raises Failure, which names the field."""
    message = kind()
    if value is not None:
        _fill(message, value, "request")
    return message


def _fill(message: Message, value: object, where: str) -> None:
    if where.count(".") > MAX_DEPTH:
        raise invalid("the request is nested too deeply")
    if not isinstance(value, dict):
        raise invalid(f"{where} must be an object")
    message.SetInParent()
    fields = _fields(message.DESCRIPTOR)
    for name, given in value.items():
        if given is None or (field := fields.get(name)) is None:
            continue
        if field.containing_oneof and (other := message.WhichOneof(ONEOF)):
            raise invalid(f"{where} has both {other} and {name}; specify only one of them")
        try:
            _set(message, field, given, f"{where}.{name}")
        except (ValueError, TypeError, ArithmeticError):
            raise invalid(f"{where}.{name} must be {_expected(field)}") from None


@cache
def _fields(kind: Any) -> dict[str, Any]:
    return {name: field for field in kind.fields for name in (field.name, field.json_name)}


def _set(message: Message, field: Any, given: object, where: str) -> None:
    target = getattr(message, field.name)
    if field.full_name not in REPEATED:
        if field.message_type:
            _fill(target, given, where)
        else:
            setattr(message, field.name, _scalar(field, given))
    elif not isinstance(given, list):
        raise invalid(f"{where} must be a list")
    elif field.message_type:
        for position, element in enumerate(given):
            _fill(target.add(), element, f"{where}[{position}]")
    else:
        target.extend([_scalar(field, each) for each in given])


def _scalar(field: Any, given: object) -> object:
    match field.type, given:
        case field.TYPE_BYTES, str(text):
            plain = text.encode("ascii").translate(_URL_SAFE, b"\r\n")
            return a2b_base64(plain + b"=" * (-len(plain) % 4), strict_mode=True)
        case (field.TYPE_BOOL, bool()) | (field.TYPE_STRING, str()):
            return given
        case field.TYPE_ENUM, str(name) if name in field.enum_type.values_by_name:
            return field.enum_type.values_by_name[name].number
        case field.TYPE_ENUM | field.TYPE_INT64 | field.TYPE_UINT64, _:
            return _integer(given)
    raise TypeError


def _integer(given: object) -> int:
    """Convert a JSON value to an integer. Lua and JavaScript write some integers as 1e+15."""
    if isinstance(given, Decimal) and abs(given) < 2**64 and given == given.to_integral_value():
        return int(given)
    if type(given) is int or (isinstance(given, str) and _INTEGER.fullmatch(given)):
        return int(given)
    raise TypeError


def _expected(field: Any) -> str:
    if field.enum_type:
        return f"one of {', '.join(value.name for value in field.enum_type.values)}"
    kinds = {
        field.TYPE_BYTES: "a string in base64",
        field.TYPE_STRING: "a string in UTF-8",
        field.TYPE_BOOL: "true or false",
    }
    return kinds.get(field.type, "a 64-bit integer")


def to_json(message: Message) -> dict[str, object]:
    return {field.name: _writer(field)(value) for field, value in message.ListFields()}


@cache
def _writer(field: Any) -> Callable[[Any], object]:
    writers: dict[int, Callable[[Any], object]] = {
        field.TYPE_MESSAGE: to_json,
        field.TYPE_BYTES: _base64,
        field.TYPE_BOOL: bool,
        field.TYPE_ENUM: partial(_enum_name, field.enum_type),
    }
    write = writers.get(field.type, str)
    return partial(_list, write) if field.full_name in REPEATED else write


def _list(write: Callable[[Any], object], values: Any) -> object:
    """Convert a repeated field. A long list is encoded immediately, because Python objects would
    take several times as much memory."""
    if len(values) <= _LONG_LIST:
        return [*map(write, values)]
    text = bytearray(b"[")
    for value in values:
        text += msgspec.json.encode(write(value)) + b","
    text[-1:] = b"]"
    return msgspec.Raw(text)


def _base64(value: bytes) -> str:
    return b2a_base64(value, newline=False).decode()


def _enum_name(kind: Any, number: int) -> object:
    return kind.values_by_number[number].name
