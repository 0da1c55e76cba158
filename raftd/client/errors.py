"""Client-side errors, such as timeouts. Errors that the cluster reports are in raftd.errors."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from raftd.errors import CallFailed, LeaseLost, NotPermitted


class NoAnswer(CallFailed):
    """The call got no valid reply. If `sent` is true, the daemon received the whole call and may
    have executed it."""

    sent = False


class NoDaemon(NoAnswer):
    """No daemon is reachable on the socket at `path`. `reason` explains why."""

    def __init__(self, path: str, reason: str) -> None:
        super().__init__(f"no raftd at {path}: {reason}")
        self.path = path
        self.reason = reason


class Disconnected(NoDaemon):
    """The daemon closed the connection before its reply was complete."""


class NotAdmitted(NoAnswer, NotPermitted):
    """The permissions of the socket, or of a parent directory, deny this user access."""

    def __init__(self, path: str) -> None:
        super().__init__(
            f"not permitted to connect to {path}: run as root or join the socket's group, usually"
            " raftd (run `adduser USER raftd`, then log in again)"
        )
        self.path = path


class TimedOut(NoAnswer):
    """The timeout expired while waiting for a reply, for a change on a watch, or for a lock."""

    def __init__(self, path: str, timeout: float, missing: str = "response") -> None:
        super().__init__(f"no {missing} from {path} within {timeout:g} s")
        self.path = path
        self.timeout = timeout


class ProtocolViolation(NoAnswer):
    """The daemon sent data that is not a Varlink reply, or a reply that does not match the call."""


class SessionLost(LeaseLost):
    """The session is lost or is about to expire. The program must stop relying on it."""


class CallError(CallFailed):
    """A Varlink error reply. `name` is the error's fully qualified name."""

    def __init__(self, name: str, parameters: Mapping[str, Any] | None = None) -> None:
        super().__init__(name)
        self.name = name
        self.parameters = dict(parameters or {})

    def __str__(self) -> str:
        details = ", ".join(f"{key} {value}" for key, value in self.parameters.items())
        return f"{self.name} ({details})" if details else self.name
