"""Tokens and anonymous requests: any input gives a value or the one documented failure."""

from __future__ import annotations

import base64
from contextlib import suppress
from zlib import crc32

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftd.wire import joining
from raftd.wire.codec import DecodeError
from raftd.wire.joining import Contact, Invitation, JoinRequest

SIXTEEN = st.binary(min_size=16, max_size=16)
NAMES = st.text("az09._-", min_size=1, max_size=63)
URLS = st.sampled_from(["tls+tcp://host1:7001", "tls+tcp://[2001:db8::1]:1"])
CONTACTS = st.builds(Contact, URLS, st.lists(SIXTEEN, min_size=1, max_size=2).map(tuple))
INVITATIONS = st.builds(
    Invitation, NAMES, URLS, SIXTEEN, st.lists(CONTACTS, min_size=1, max_size=3).map(tuple)
)
VALUES = st.recursive(
    st.none() | st.booleans() | st.integers(-(2**63), 2**64 - 1) | st.text() | st.binary(),
    st.lists,
    max_leaves=4,
)
REQUEST = JoinRequest("node2", bytes(16), b"certificate", 2)


@given(INVITATIONS, st.integers(0, 200))
def test_a_token_survives_a_line_break(invitation, place):
    text = joining.write_token(invitation)
    assert joining.read_token(f" {text[:place]}\r\n{text[place:]}\n") == invitation


@given(INVITATIONS, st.integers(0, 200), st.integers(0, 200), st.text(max_size=2))
def test_a_corrupt_token_is_never_read_as_another_token(invitation, place, lost, added):
    text = joining.write_token(invitation)
    with suppress(DecodeError):
        assert joining.read_token(text[:place] + added + text[place + lost :]) == invitation


def test_each_wrong_character_is_noticed():
    contact = Contact("tls+tcp://a:1", (bytes(16),))
    text = joining.write_token(Invitation("n", "tls+tcp://b:1", bytes(16), (contact,)))
    for place in range(len(text) - 1):
        with pytest.raises(DecodeError):
            joining.read_token(text[:place] + "xy"[text[place] == "x"] + text[place + 1 :])


@given(INVITATIONS, st.integers(0, 3), VALUES | st.sampled_from(["../x", "tcp://a:1", "ipc:///a"]))
def test_a_right_checksum_does_not_excuse_a_wrong_field(invitation, field, value):
    fields = list(msgspec.structs.astuple(invitation))
    fields[field] = value
    body = msgspec.msgpack.encode(fields)
    text = base64.urlsafe_b64encode(body + crc32(body).to_bytes(4, "little")).decode()
    with suppress(DecodeError):
        found = joining.read_token(joining.PREFIX + text)
        assert "/" not in found.name
        assert found.address.startswith("tls+tcp://")
        assert len(found.secret) == 16
        assert found.contacts


def test_the_longest_token_fits_into_the_line_of_a_terminal():
    url = f"tls+tcp://{'.'.join(['a' * 62] * 4)}:65535"
    contacts = (Contact(url, (bytes(16),) * 2),) * joining.MAX_CONTACTS
    longest = Invitation("n" * 63, url, bytes(16), contacts)
    assert joining.read_token(joining.write_token(longest)) == longest


@given(st.sampled_from(["type", *JoinRequest.__struct_fields__, "more"]), VALUES)
def test_a_request_has_valid_fields_or_is_none(field, value):
    fields = msgspec.msgpack.decode(joining.encode(REQUEST)) | {field: value}
    found = joining.decode(msgspec.msgpack.encode(fields))
    assert found is None or (found.name.isprintable() and found.certificate and found.supports >= 0)


@given(st.binary() | st.just(b"\x81\xa1x" + b"\x91" * 4090))
def test_arbitrary_bytes_are_not_a_request(data):
    assert joining.decode(data) is None
