"""Finds the handler of a method by its name: `Handlers.method`.

The files in raftd/varlink/interfaces decide which methods exist and what parameters they take. A
handler gets checked parameters, with None for absent ones. `Method.failure` turns exceptions of the
node into errors of the interface.
"""

from __future__ import annotations

import inspect
import logging
import re
from collections.abc import Mapping
from typing import Any, get_args, get_type_hints

import msgspec

from raftd import errors
from raftd.api.api import Api
from raftd.api.base.limits import OutOfRange
from raftd.api.metrics.requests import DENIED, REJECTED, UNAVAILABLE, Results, no_results
from raftd.errors import Code
from raftd.varlink import idl, protocol
from raftd.varlink.handlers.call import Handler, from_base64, invalid
from raftd.varlink.handlers.kv import KV
from raftd.varlink.handlers.leases import Leases
from raftd.varlink.handlers.node import NodeCalls
from raftd.varlink.handlers.service import Service
from raftd.varlink.handlers.snapshots import Snapshots
from raftd.varlink.handlers.txn import check_length
from raftd.varlink.message import MALFORMED, Malformed
from raftd.varlink.protocol import CallError

logger = logging.getLogger("raftd.varlink")

_ECHO = 200
"""The maximum number of characters of the caller's input that an error repeats."""
_ERRORS: Mapping[str, str] = {
    Code.NO_QUORUM: "NoQuorum",
    Code.OUTCOME_UNKNOWN: "OutcomeUnknown",
    Code.BUSY: "Busy",
    Code.TOO_LARGE: "TooLarge",
    Code.INVALID: "Invalid",
    Code.TRIMMED: "Trimmed",
    Code.LEASE_LOST: "Lost",
    Code.REFUSED: "Refused",
    Code.NOT_PERMITTED: "NotPermitted",
    Code.NO_SUCH_ENTRY: "NoSuchEntry",
    Code.NO_SUCH_STATE: "NoSuchState",
}
"""Any other code, and one whose error the interface lacks, is sent as a parameter of Refused."""
_RESULTS: Mapping[str, str] = {
    **dict.fromkeys(["NoQuorum", "OutcomeUnknown", "Busy"], UNAVAILABLE),
    **dict.fromkeys([Code.UNAVAILABLE, Code.NOT_UPGRADED, Code.INTERNAL], UNAVAILABLE),
    **dict.fromkeys(["NotPermitted", "PermissionDenied", Code.NOT_OWNER], DENIED),
}
"""How errors count in the metrics, by their name or code. All others are REJECTED."""
_UNCOUNTED = {"GetMetrics"}
_PLACE = re.compile(r" at `\$([][0-9a-z_.]+)`")
"""Extracts the location of an invalid value within a parameter from msgspec's error message."""


class Method:
    """One method of an interface. Call `handler` with the `Call` and the result of `arguments`."""

    def __init__(
        self, interface: idl.Interface, method: idl.Method, handler: Handler, results: Results
    ) -> None:
        self.results = no_results() if method.name in _UNCOUNTED else results
        self.name = f"{interface.name}.{method.name}"
        self.handler = handler
        self.needs_task = inspect.iscoroutinefunction(handler)
        self.is_session = method.name == "Session"
        self._interface = interface
        self._is_transaction = self.name == f"{protocol.KV}.Txn"
        self._types = dict(method.parameter_types)
        fields = msgspec.structs.fields(method.parameters)
        self._required = [field.name for field in fields if field.required]
        _, *names = inspect.signature(handler).parameters
        assert names == list(self._types), f"the handler of {self.name} takes other parameters"
        taken = get_type_hints(handler)
        self._in_base64 = [name for name in names if taken[name] in {bytes, bytes | None}]
        self._types |= {name: taken[name] for name in names if _has_struct(taken[name])}
        types = self._types | {name: taken[name] for name in self._in_base64}
        self._decode = msgspec.json.Decoder(
            msgspec.defstruct(
                method.name,
                [
                    (f.name, types[f.name]) if f.required else (f.name, types[f.name], None)
                    for f in fields
                ],
                kw_only=True,
                forbid_unknown_fields=True,
            )
        ).decode

    def arguments(self, parameters: msgspec.Raw) -> tuple[Any, ...]:
        """Check and decode the parameters. Returns them in the order of the interface.

        Raises CallError (InvalidParameter), Malformed.
        """
        if self._is_transaction:
            check_length(parameters)
        try:
            return msgspec.structs.astuple(self._decode(parameters))
        except MALFORMED:
            return self._arguments_one_by_one(parameters)

    def _arguments_one_by_one(self, parameters: msgspec.Raw) -> tuple[Any, ...]:
        """Decode like `arguments`, but more slowly, to find out which parameter is invalid."""
        try:
            given = msgspec.json.decode(parameters, type=dict[str, msgspec.Raw] | None) or {}
        except MALFORMED as error:
            raise Malformed(f"parameters: {error}") from None
        arguments: dict[str, Any] = dict.fromkeys(self._types)
        for name, value in given.items():
            if name not in self._types:
                raise invalid(name[:_ECHO])
            try:
                arguments[name] = msgspec.json.decode(value, type=self._types[name])
            except (msgspec.ValidationError, RecursionError) as error:
                place = _PLACE.search(str(error))
                raise invalid(name + (place[1] if place else "")) from None
            except MALFORMED as error:
                raise Malformed(f"parameter {name}: {error}") from None
        for name in self._required:
            if name not in given:
                raise invalid(name)
        for name in self._in_base64:
            if arguments[name] is not None:
                arguments[name] = from_base64(name, arguments[name])
        return tuple(arguments.values())

    def failure(self, error: Exception) -> CallError:
        """Return the Varlink error for an exception that a handler raised, and count it."""
        failure = self._failure(error)
        kind = failure.parameters.get("code") or failure.name.rpartition(".")[2]
        is_expected = isinstance(error, CallError | errors.CallFailed)
        self.results[_RESULTS.get(kind, REJECTED) if is_expected else UNAVAILABLE] += 1
        return failure

    def _failure(self, error: Exception) -> CallError:
        match error:
            case CallError():
                return error
            case AssertionError():
                raise error  # a bug: the daemon's state may be wrong, so it must stop
            case OutOfRange():
                return invalid(error.parameter)
            case errors.CallFailed():
                return self._translated(error)
        logger.error("%s failed unexpectedly", self.name, exc_info=error)
        name = "OutcomeUnknown" if "OutcomeUnknown" in self._interface.errors else "Refused"
        reason = f"unexpected failure ({type(error).__name__}); see the daemon's log for details"
        return self._error(name, {"reason": reason})

    def _translated(self, error: errors.CallFailed) -> CallError:
        name = _ERRORS.get(error.code, "")
        if name in self._interface.errors:
            # The exception's attributes have the names of the error's parameters.
            parameters = {key: value for key, value in vars(error).items() if key != "code"}
            return self._error(name, parameters or {"reason": str(error)})
        if error.code == Code.NOT_PERMITTED:
            return CallError(protocol.PERMISSION_DENIED)
        return self._error("Refused", {"reason": str(error), "code": error.code})

    def _error(self, name: str, parameters: Mapping[str, Any]) -> CallError:
        return CallError(f"{self._interface.name}.{name}", parameters)


class Handlers:
    """All methods of the socket."""

    def __init__(self, api: Api) -> None:
        parts = {
            protocol.SERVICE: Service(),
            protocol.NODE: NodeCalls(api),
            protocol.KV: KV(api.store, api.watches),
            protocol.LEASES: Leases(api.leases, api.locks),
            protocol.SNAPSHOTS: Snapshots(api.cluster),
        }
        self.results = api.metrics.requests["varlink"]
        self._interfaces = frozenset(parts)
        self._methods: dict[str, Method] = {}
        for name, part in parts.items():
            interface = idl.parse(protocol.interface_text(name))
            assert interface.name == name
            for method in interface.methods.values():
                handler = getattr(part, _snake_case(method.name))
                self._methods[f"{name}.{method.name}"] = Method(
                    interface, method, handler, self.results
                )

    def method(self, name: str, *, upgrade: bool | None = False) -> Method:
        """Return the method with this full name. No method supports `upgrade`.

        Raises CallError (InterfaceNotFound, MethodNotFound, MethodNotImplemented).
        """
        method = self._methods.get(name)
        if method is not None and upgrade:
            raise CallError(protocol.METHOD_NOT_IMPLEMENTED, {"method": name})
        if method is not None:
            return method
        interface = name.rpartition(".")[0] or name
        if interface in self._interfaces:
            raise CallError(protocol.METHOD_NOT_FOUND, {"method": name[:_ECHO]})
        raise CallError(protocol.INTERFACE_NOT_FOUND, {"interface": interface[:_ECHO]})


def _has_struct(hint: object) -> bool:
    """Return whether a handler's type hint contains a Struct, which refines the interface type."""
    return any(
        (isinstance(each, type) and issubclass(each, msgspec.Struct)) or _has_struct(each)
        for each in get_args(hint)
    )


def _snake_case(name: str) -> str:
    return re.sub(r"(?<!^)(?=[A-Z])", "_", name).lower()
