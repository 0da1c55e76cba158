"""Keeps nodes of the first release out of the cluster: `Versions`.

Such a node would store and acknowledge today's commands, and then skip them. Its messages have
version 1, like those of the second release, with which this one must work together. For this
reason, a node that expects the first release uses version 2, which differs only in its number, and
accepts nothing else. Both earlier releases refuse that, and say why. Later ones respond with
version 2.

A node expects it if its own data came from the first release, until the feature level shows
that all members were upgraded; and for a member whose status report lacks today's fields.
"""

from __future__ import annotations

from raftd.node.peers.admission import MAX_PEERS, NotAdmitted
from raftd.state_machine import features, formats
from raftd.storage.disk import Disk
from raftd.wire import codec
from raftd.wire.codec import Envelope

_USUAL = codec.MAGIC + bytes([codec.VERSION])
_EXCLUSIVE = codec.MAGIC + b"\x02"
_UPGRADED = formats.at_level(features.RELEASE_0_2)


class Versions:
    def __init__(self, disk: Disk) -> None:
        self._disk = disk
        self._came_from_first_release = disk.document.first_release
        self._exclusive: set[str] = set()
        """The peers whose last message had version 2."""
        self.first_release: set[str] = set()
        """The peers that were seen to run the first release."""

    def encode(self, envelope: Envelope) -> bytes:
        data = codec.encode(envelope)
        if envelope.recipient in self._exclusive or self._is_exclusive(envelope.recipient):
            return _EXCLUSIVE + data[len(_USUAL) :]
        return data

    def decode(self, data: bytes) -> Envelope:
        """Decode a message of either version, like `codec.decode`."""
        if not data.startswith(_EXCLUSIVE):
            envelope = codec.decode(data)
            self._exclusive.discard(envelope.sender)
            return envelope
        envelope = codec.decode(_USUAL + data[len(_USUAL) :])
        if len(self._exclusive) >= MAX_PEERS:  # anybody can invent names
            self._exclusive.clear()
        self._exclusive.add(envelope.sender)
        return envelope

    def check(self, sender: str) -> None:
        """Raise NotAdmitted if the last message of `sender` may be from the first release."""
        if self._is_exclusive(sender) and sender not in self._exclusive:
            raise NotAdmitted(
                f"{sender} uses the protocol of raftd 0.1.0, which does not support a rolling"
                " upgrade: stop all nodes, install the same version on all, and start them again"
            )

    def _is_exclusive(self, peer: str) -> bool:
        return peer in self.first_release or (
            self._came_from_first_release and self._disk.document.format < _UPGRADED
        )
