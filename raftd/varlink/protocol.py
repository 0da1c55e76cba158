"""Names and limits of the Varlink protocol, as the server uses them, and `CallError`.

The text of each interface is in the directory `interfaces`.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

SERVICE = "org.varlink.service"
NODE = "io.raftd.Node"
KV = "io.raftd.KV"
LEASES = "io.raftd.Leases"
SNAPSHOTS = "io.raftd.Snapshots"
INTERFACES = (SERVICE, NODE, KV, LEASES, SNAPSHOTS)

INTERFACE_NOT_FOUND = f"{SERVICE}.InterfaceNotFound"
METHOD_NOT_FOUND = f"{SERVICE}.MethodNotFound"
METHOD_NOT_IMPLEMENTED = f"{SERVICE}.MethodNotImplemented"
INVALID_PARAMETER = f"{SERVICE}.InvalidParameter"
PERMISSION_DENIED = f"{SERVICE}.PermissionDenied"
EXPECTED_MORE = f"{SERVICE}.ExpectedMore"
PROTOCOL_ERROR = f"{NODE}.ProtocolError"
TOO_MANY_CONNECTIONS = f"{NODE}.TooManyConnections"
BUSY = f"{KV}.Busy"


class CallError(Exception):
    """A Varlink error reply. `name` is the error's fully qualified name."""

    def __init__(self, name: str, parameters: Mapping[str, Any] | None = None) -> None:
        super().__init__(name)
        self.name = name
        self.parameters = dict(parameters or {})

    def __str__(self) -> str:
        details = ", ".join(f"{key} {value}" for key, value in self.parameters.items())
        return f"{self.name} ({details})" if details else self.name


def interface_text(name: str) -> str:
    """Return the definition of one of `INTERFACES`, in the Varlink IDL."""
    return (Path(__file__).parent / "interfaces" / f"{name}.varlink").read_text("utf-8")
