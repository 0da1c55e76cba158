"""Join tokens, and the messages of anonymous callers: hosts without a listed certificate.

A token is `raftd1_` and then, in URL-safe base64 without padding, an `Invitation` in msgpack and
the crc32 of that (4 bytes, little-endian). White space in it is ignored. A request and its response
are one msgpack object each. Anybody can send a request, so each field has a limit.
"""

from __future__ import annotations

import base64
import hashlib
from typing import Annotated, Literal
from zlib import crc32

import msgspec
from msgspec import Meta

from raftd.raft.configuration import Roster
from raftd.raft.messages import Counter
from raftd.wire import address
from raftd.wire.client_messages import Name
from raftd.wire.codec import DecodeError, Id

PREFIX = "raftd1_"
SECRET_BYTES = 16
FINGERPRINT_BYTES = 16
"""How many bytes of a certificate's SHA-256 a token contains."""
MAX_CONTACTS = 7
MAX_TOKEN = 4095
"""The maximum length in characters. A terminal does not accept a longer line."""

Secret = Annotated[bytes, Meta(min_length=SECRET_BYTES, max_length=SECRET_BYTES)]
Fingerprint = Annotated[bytes, Meta(min_length=FINGERPRINT_BYTES, max_length=FINGERPRINT_BYTES)]


class Contact(msgspec.Struct, frozen=True, array_like=True):
    """A member that the new host can ask."""

    address: str
    fingerprints: Annotated[tuple[Fingerprint, ...], Meta(min_length=1, max_length=2)]


class Invitation(msgspec.Struct, frozen=True, array_like=True):
    """The content of a token. `name` and `address` are those of the new member."""

    name: Name
    address: str
    secret: Secret
    contacts: Annotated[tuple[Contact, ...], Meta(min_length=1, max_length=MAX_CONTACTS)]


class JoinRequest(msgspec.Struct, frozen=True, tag="join?"):
    """Asks to join. `supports` is the host's feature level. A host that `has_data` must already be
    this member."""

    name: Name
    secret: Secret
    certificate: Annotated[bytes, Meta(min_length=1, max_length=2048)]
    supports: Counter
    has_data: bool = False


class JoinResponse(msgspec.Struct, frozen=True, tag="join!"):
    """Admits a host. `roster` lists its certificate. `settings` should be equal on all hosts."""

    cluster_id: Id
    roster: Roster
    settings: dict[Annotated[str, Meta(pattern=r"^[a-z_.]+\Z")], int | list[int]]


class JoinRefused(msgspec.Struct, frozen=True, tag="refused!"):
    """Rejects a request. After "unknown" or "later", another member may still accept it."""

    kind: Literal["unknown", "later", "old-data", "refused"]
    reason: str


class RemovedRequest(msgspec.Struct, frozen=True, tag="removed?"):
    """A node whose certificate is refused asks why. `since` is its membership index."""

    cluster_id: Id
    name: Name
    since: Counter


class RemovedResponse(msgspec.Struct, frozen=True, tag="removed!"):
    """The configuration committed at index `removed_at` lacks that node. 0 means unknown."""

    removed_at: Counter


AnonymousRequest = JoinRequest | RemovedRequest
AnonymousResponse = JoinResponse | JoinRefused | RemovedResponse


def encode(message: AnonymousRequest | AnonymousResponse) -> bytes:
    return msgspec.msgpack.encode(message)


def decode(data: bytes) -> AnonymousRequest | AnonymousResponse | None:
    """Decode an anonymous request or its response. Return None if the bytes are invalid."""
    try:
        message: AnonymousRequest | AnonymousResponse = msgspec.msgpack.decode(
            data, type=AnonymousRequest | AnonymousResponse
        )
    except (ValueError, RecursionError):
        return None
    return message


def hash_of(secret: bytes) -> bytes:
    """Return the hash that the log stores instead of a secret."""
    return hashlib.sha256(secret).digest()


def write_token(invitation: Invitation) -> str:
    body = msgspec.msgpack.encode(invitation)
    return PREFIX + base64.urlsafe_b64encode(body + _checksum(body)).decode().rstrip("=")


def read_token(text: str) -> Invitation:
    """Parse a token. Raises DecodeError, whose message never quotes the token."""
    text = "".join(text.split())
    if not text.startswith(PREFIX) or len(text) > MAX_TOKEN:
        raise DecodeError(f"this is not a token: a token is one word that begins with {PREFIX}")
    damaged = DecodeError("the token is incomplete or corrupt: copy it again")
    text = text.removeprefix(PREFIX)
    try:
        data = base64.b64decode(text + "=" * (-len(text) % 4), b"-_", validate=True)
        found = msgspec.msgpack.decode(data[:-4], type=Invitation)
        urls = (found.address, *(each.address for each in found.contacts))
        if data[-4:] == _checksum(data[:-4]) and address.all_encrypted(urls):
            return found
    except (ValueError, RecursionError):
        raise damaged from None
    raise damaged


def _checksum(body: bytes) -> bytes:
    return crc32(body).to_bytes(4, "little")
