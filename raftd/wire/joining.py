"""What a host without a listed certificate has and says: a token, and one request as a guest.

A token is `raftd1_` and then, in URL-safe base64 without padding, an `Invitation` in msgpack and
the crc32 of that (4 bytes, little-endian). White space in it is ignored. A request and its answer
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
"""So much of a certificate's SHA-256 is in a token."""
MAX_CONTACTS = 7
MAX_TOKEN = 4095
"""Characters. A terminal takes no longer line."""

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
    """`supports` is a feature level. A host that `has_data` must be this member already."""

    name: Name
    secret: Secret
    certificate: Annotated[bytes, Meta(min_length=1, max_length=2048)]
    supports: Counter
    has_data: bool = False


class JoinResponse(msgspec.Struct, frozen=True, tag="join!"):
    """`roster` lists the new certificate. `settings` should be the same on all hosts."""

    cluster_id: Id
    roster: Roster
    settings: dict[Annotated[str, Meta(pattern=r"^[a-z_.]+\Z")], int | list[int]]


class JoinRefused(msgspec.Struct, frozen=True, tag="refused!"):
    """After "unknown" and "later", another member may know better."""

    kind: Literal["unknown", "later", "old-data", "refused"]
    reason: str


class RemovedRequest(msgspec.Struct, frozen=True, tag="removed?"):
    """A node whose certificate is refused asks why. `since` is its membership index."""

    cluster_id: Id
    name: Name
    since: Counter


class RemovedResponse(msgspec.Struct, frozen=True, tag="removed!"):
    """The members at the committed index `removed_at` are without that node. 0: it is not known."""

    removed_at: Counter


GuestRequest = JoinRequest | RemovedRequest
GuestResponse = JoinResponse | JoinRefused | RemovedResponse


def encode(message: GuestRequest | GuestResponse) -> bytes:
    return msgspec.msgpack.encode(message)


def decode(data: bytes) -> GuestRequest | GuestResponse | None:
    """None if the bytes are no such message."""
    try:
        message: GuestRequest | GuestResponse = msgspec.msgpack.decode(
            data, type=GuestRequest | GuestResponse
        )
    except (ValueError, RecursionError):
        return None
    return message


def hash_of(secret: bytes) -> bytes:
    """What the log has in the place of a secret."""
    return hashlib.sha256(secret).digest()


def write_token(invitation: Invitation) -> str:
    body = msgspec.msgpack.encode(invitation)
    return PREFIX + base64.urlsafe_b64encode(body + _checksum(body)).decode().rstrip("=")


def read_token(text: str) -> Invitation:
    """Raises DecodeError, which never repeats the text."""
    text = "".join(text.split())
    if not text.startswith(PREFIX) or len(text) > MAX_TOKEN:
        raise DecodeError(f"this is not a token: a token is one word that begins with {PREFIX}")
    damaged = DecodeError("the token is incomplete or damaged: copy it again")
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
