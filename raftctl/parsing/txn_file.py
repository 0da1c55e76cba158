"""Reads and validates a transaction from a user's JSON file.

The daemon also validates it, but Varlink's InvalidParameter error cannot explain what is wrong.
"""

from __future__ import annotations

import json
from difflib import get_close_matches
from typing import Any

import click

from raftctl.parsing import arguments
from raftd.client.limits import TOO_DEEP
from raftd.client.values import Compare, Delete, Get, Operation, Put, Txn
from raftd.excerpt import excerpt
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.text import cut

_LISTS = ("compare", "then", "otherwise")
_SIGNS = ("=", "!=", "<", ">")
_SUBJECTS = ("value", "version", "created", "modified", "lease", "held", "absent")
_ALLOWED_FIELDS = {
    "put": ("value", "lease"),
    "get": ("prefix", "limit"),
    "delete": ("prefix", "limit"),
    "txn": (),
}
COMPARE = ("key", "is", *_SUBJECTS)
OPERATION = (*_ALLOWED_FIELDS, "value", "lease", "prefix", "limit")
_BYTES = {"key", "value", "put", "get", "delete"}
_ETCD_NAMES = {"if": "compare", "success": "then", "else": "otherwise", "failure": "otherwise"}


class _Error(Exception):
    def __init__(self, where: str, message: str) -> None:
        super().__init__(f"{where.lstrip('.')}: {message}" if where else message)


def read(file: str, *, base64: bool) -> Txn:
    """Return the transaction in `file`. Raises Failure.

    In the file, keys and values are text unless `base64` is set."""
    data = arguments.value(None, file, base64=False)
    try:
        # An object becomes a tuple of pairs, because a dict would hide a repeated field.
        return _Reader(base64).txn(json.loads(data, object_pairs_hook=tuple), "")
    except _Error as wrong:
        message = f"{file}: {wrong}"
    except json.JSONDecodeError as error:
        place = excerpt(error.doc, error.lineno, error.colno)
        message = f"{file} is not JSON: {error.msg} (column {error.colno}): {place}"
        before, after = error.doc[: error.pos].rstrip(), error.doc[error.pos :]
        if before.endswith(",") and after.startswith(("}", "]")):
            message += "; remove the comma before the closing bracket"
    except UnicodeDecodeError as error:
        message = f"{file} is not UTF-8 at byte {error.start}; save it as UTF-8"
    except RecursionError:
        message = f"{file} is nested too deeply: {TOO_DEEP}"
    except ValueError:
        message = f"{file} is not JSON: a number is too large"
    raise Failure(message, ExitCode.USAGE)


class _Reader:
    def __init__(self, base64: bool) -> None:
        self._base64 = base64

    def txn(self, given: object, where: str) -> Txn:
        if not isinstance(given, tuple):
            raise _Error(where, 'expected one object with "compare", "then" and "otherwise"')
        return Txn(**self._fields(given, where, _LISTS))

    def _compare(self, given: object, where: str) -> Compare:
        found = self._fields(given, where, COMPARE)
        if "key" not in found:
            raise _Error(where, '"key" is missing')
        _one_of(_SUBJECTS, found, where)
        operator = found.pop("is", "=")
        return Compare(operator=operator, **found)

    def _operation(self, given: object, where: str) -> Operation:
        found = self._fields(given, where, OPERATION)
        kind = _one_of(tuple(_ALLOWED_FIELDS), found, where)
        for name, value in found.items():
            if name not in {kind, *_ALLOWED_FIELDS[kind]}:
                raise _Error(f"{where}.{name}", f'cannot be used with "{kind}"; remove it')
            if name in {"lease", "limit"} and value < 1:
                raise _Error(f"{where}.{name}", f"is {value}; specify 1 or more, or omit it")
        if kind == "put" and "value" not in found:
            raise _Error(where, '"put" needs "value"')
        if "limit" in found and "prefix" not in found:
            raise _Error(where, '"limit" needs "prefix": true')
        subject = found.pop(kind)
        match kind:
            case "put":
                return Put(subject, **found)
            case "get":
                return Get(subject, **found)
            case "delete":
                return Delete(subject, **found)
        assert isinstance(subject, Txn)
        return subject

    def _fields(self, given: object, where: str, known: tuple[str, ...]) -> dict[str, Any]:
        """Validate the fields of an object. Drop null and false, which equal an absent field."""
        if not isinstance(given, tuple):
            raise _Error(where, f"is {_shown(given)}; expected an object in braces")
        found: dict[str, Any] = {}
        for name, value in given:
            if name not in known:
                raise _Error(where, f"unknown field {_shown(name)}; {_advice(name, known)}")
            if name in found:
                raise _Error(f"{where}.{name}", "duplicate field; remove one")
            found[name] = None if value is None else self._value(name, value, f"{where}.{name}")
        return {name: each for name, each in found.items() if each is not None}

    def _value(self, name: str, value: Any, where: str) -> object:
        def require(holds: bool, what: str) -> None:
            if not holds:
                raise _Error(where, f"is {_shown(value)}; expected {what}")

        if name == "txn":
            return self.txn(value, where)
        if name in _LISTS:
            require(isinstance(value, list), "a list in brackets")
            one = self._compare if name == "compare" else self._operation
            return [one(each, f"{where}[{number}]") for number, each in enumerate(value)]
        if name in _BYTES:
            require(isinstance(value, str), "a string in quotes")
            return self._bytes(value, where)
        if name in {"absent", "prefix"}:
            require(isinstance(value, bool), "true or false, without quotes")
            return value or None
        if name == "is":
            require(value in _SIGNS, f"one of {_listed(_SIGNS)}")
        else:
            require(type(value) is int, "an integer, without quotes or a decimal point")
            require(-(2**63) <= value < 2**63, "an integer of at most 64 bits")
        return value

    def _bytes(self, text: str, where: str) -> bytes:
        if not self._base64:
            return text.encode("utf-8", "surrogatepass")
        try:
            return arguments.argument(text, where, base64=True)
        except (click.UsageError, UnicodeError):
            raise _Error(where, f"{_shown(text)} is not base64, which --base64 requires") from None


def _one_of(names: tuple[str, ...], found: dict[str, Any], where: str) -> str:
    given = tuple(name for name in names if name in found)
    if len(given) > 1:
        raise _Error(where, f"has {_listed(given)}; use a separate object for each")
    if not given:
        choices = _listed(names).replace('"absent"', '"absent": true')
        raise _Error(where, f"needs one of {choices}")
    return given[0]


def _advice(name: str, known: tuple[str, ...]) -> str:
    meant = "modified" if "revision" in name else _ETCD_NAMES.get(name, name[:60].lower())
    near = get_close_matches(meant, known, n=1)
    return f'did you mean "{near[0]}"?' if near else f"the fields are {_listed(known)}"


def _listed(names: tuple[str, ...]) -> str:
    return ", ".join(map(_shown, names))


def _shown(value: object) -> str:
    if isinstance(value, tuple | list):
        return "an object" if isinstance(value, tuple) else "a list"
    return cut(json.dumps(value), 60, "...")
