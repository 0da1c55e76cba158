"""The errors of connections between nodes. Their messages are shown to administrators."""

from __future__ import annotations


class Unreachable(Exception):
    """A request got no response. If `sent` is False, the request was never sent."""

    def __init__(self, reason: str, *, sent: bool = True) -> None:
        super().__init__(reason)
        self.sent = sent


class NotConnected(Unreachable):
    """An attempt to connect has failed."""

    def __init__(self, reason: str) -> None:
        super().__init__(reason, sent=False)


class ConnectionRefused(NotConnected):
    """The attempt failed with ECONNREFUSED: nothing listens there, or a firewall rejects it."""


class WrongCertificate(NotConnected):
    """This node rejected the peer's certificate."""

    def __init__(self, why: str) -> None:
        super().__init__(f"its certificate is not trusted by this node: {why}")
        self.why = why


class Rejected(NotConnected):
    """The peer rejected this node's certificate."""

    def __init__(self, why: str) -> None:
        super().__init__(f"it does not trust the certificate of this node ({why})")


class CannotListen(Exception):
    """The address cannot be listened on."""


class AddressInUse(CannotListen):
    """Another program listens on this address."""
