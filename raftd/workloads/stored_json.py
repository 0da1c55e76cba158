"""Decodes the JSON objects in which records are stored.

The annotations of a record's class give the type of each field. Unknown fields are ignored, because
a later release may have written them. With `decode` and `valid_fields`, an invalid field costs only
itself. `decode_strictly` is for records that are useless unless all of their fields are valid.

The standard library parses and writes the text. msgspec would reject the whole object because of
one file name that is not valid UTF-8.
"""

from __future__ import annotations

import json
from functools import cache
from typing import Any, NamedTuple, TypedDict, TypeVar, get_type_hints

import msgspec

R = TypeVar("R", bound=NamedTuple)
S = TypeVar("S", bound=msgspec.Struct)


def decode(default: R, value: str | bytes) -> R:
    """Parse a record. Missing and invalid fields keep the values that they have in `default`."""
    return default._replace(**valid_fields(type(default), value))


def decode_strictly(record_class: type[S], value: str | bytes) -> S:
    """Parse a record. Raises ValueError if a field is invalid, or a required field is missing."""
    return msgspec.convert(_parse(value), record_class)


def valid_fields(record_class: type, value: str | bytes) -> dict[str, Any]:
    """Return the fields of a JSON object that match the class in name and type. Return no fields if
    the value is not a JSON object."""
    stored = _parse(value)
    schema = _schema(record_class)
    try:
        return _convert(stored, schema)
    except ValueError:
        valid = {name: field for name, field in stored.items() if _is_valid(name, field, schema)}
        return _convert(valid, schema)


def _parse(value: str | bytes) -> dict[str, Any]:
    """Return the fields of a JSON object, or no fields if the value is anything else."""
    try:
        stored = json.loads(value)
    except (ValueError, RecursionError):
        return {}
    return stored if isinstance(stored, dict) else {}


@cache
def _schema(record_class: type) -> Any:
    """Return a TypedDict in which each field of the class is optional."""
    return TypedDict("Fields", get_type_hints(record_class), total=False)  # type: ignore[operator]


def _convert(fields: dict[str, Any], schema: Any) -> dict[str, Any]:
    converted: dict[str, Any] = msgspec.convert(fields, schema)
    return converted


def _is_valid(name: str, field: object, schema: Any) -> bool:
    try:
        _convert({name: field}, schema)
    except ValueError:
        return False
    return True
