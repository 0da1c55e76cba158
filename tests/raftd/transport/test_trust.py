"""Listed certificates, alone or beside an authority, and changes while connections are open."""

import time

import pytest
import trio

from raftd.config.credentials import CredentialsError
from raftd.transport.tls import NOT_LISTED, check_certificate
from raftd.transport.transport import Unreachable
from raftd.transport.trust import OwnKey, Trust, VerifiedPeer
from tests.raftd.transport.keys import key_of, listing
from tests.raftd.transport.raw_client import as_member, receive_exactly, until_closed
from tests.raftd.transport.wire import REQ_HELLO, eventually, frame, member, pair, trouble, until
from tests.support.certificates import make, needs_openssl, of

pytestmark = [pytest.mark.system, needs_openssl]


async def reaches(one, name, other):
    one.set_peer(name, other.address)
    return await eventually(lambda: one.call(name, b"x", 5)) == b"x"


async def assert_locked_out(a, name, other, why=NOT_LISTED):
    """`a` neither calls `other` as `name`, nor answers it."""
    assert (
        await trouble(a, name, other.address)
        == f"its certificate is not trusted by this node: {why}"
    )
    assert (await trouble(other, "a", a.address)).startswith("it does not trust the certificate")
    assert other.is_refused_by("a")
    assert not a.is_refused_by(name)


async def test_both_ends_know_the_certificate_of_the_other():
    senders = []
    async with pair(senders=senders) as (_, b):
        large = bytes(range(256)) * 8192
        assert await b.call("a", large, 20) == large
        assert set(senders) == {VerifiedPeer("b", key_of("b").certificate)}
        assert b.certified("a") == VerifiedPeer("a", key_of("a").certificate)


async def test_a_certificate_counts_only_while_it_is_listed():
    async with pair() as (a, b), member("c", listing("a")) as c:
        untouched = b._dialer("a").link
        await assert_locked_out(a, "c", c)
        a.set_trust(listing("b", "c"))
        assert await reaches(a, "c", c)
        assert await reaches(c, "a", a)
        assert not c.is_refused_by("a")
        in_flight = a.call("c", b"x", 5)
        a.set_trust(listing("b"))
        assert isinstance(in_flight.error, Unreachable)
        with pytest.raises(Unreachable):
            await c.call("a", b"x", 5)
        await assert_locked_out(a, "c", c)
        assert untouched.is_open


async def test_a_member_that_is_removed_in_its_handshake_is_not_heard():
    senders = []
    async with member("a", listing("b"), senders=senders) as a, await as_member(a) as b:
        await receive_exactly(b, 8)
        a.set_trust(listing("c"))
        await b.send_all(REQ_HELLO + frame(b"x"))
        with trio.fail_after(20):
            await until_closed(b)
    assert not senders


async def test_waiting_requests_of_a_removed_member_are_dropped():
    heard = []

    async def remove(request):
        heard.append(request)
        await trio.sleep(0.05)
        a.set_trust(listing("c"))

    async with member("a", listing("b"), remove, receivers=1) as a, await as_member(a) as b:
        await b.send_all(REQ_HELLO + frame(b"first", 1) + frame(b"second", 2))
        await until(lambda: heard and not a._server.links)
    assert heard == [b"first"]


async def test_a_member_cannot_answer_for_another():
    async with member("a", listing("b", "c")) as a, member("b", listing("a")) as b:
        assert (await trouble(a, "c", b.address)).endswith("it was issued for 'b', not for 'c'")


async def test_a_certificate_that_python_cannot_decode_does_not_stop_the_node():
    key = key_of("b", more="-addext subjectAltName=DER:30038201e4")  # a host name in Latin-1
    async with member("a", Trust({key.certificate: "b"})) as a, member("b", listing("a")) as b:
        b.use_key(key)
        await assert_locked_out(a, "b", b, "its names cannot be read: they must be ASCII or UTF-8")


async def test_a_node_changes_its_key():
    old, new, senders = key_of("b"), key_of("b", 1), []
    async with pair(senders=senders) as (a, b):
        a.set_trust(Trust({old.certificate: "b", new.certificate: "b", b"damaged": "c"}))
        assert await reaches(a, "b", b)
        with pytest.raises(CredentialsError, match="cannot use this node's key"):
            b.use_key(OwnKey(new.certificate, old.key))
        assert await b.call("a", b"x", 5) == b"x"
        b.use_key(new)
        assert await reaches(a, "b", b)
        assert await reaches(b, "a", a)
        assert senders[-1] == a.certified("b") == VerifiedPeer("b", new.certificate)
        a.set_trust(Trust({new.certificate: "b"}))
        assert await b.call("a", b"x", 5) == b"x"
        async with member("b", listing("a")) as thief:
            await assert_locked_out(a, "b", thief)


async def test_what_a_listed_certificate_has_signed_does_not_count(tmp_path):
    make(tmp_path, "a")
    signer = key_of("b", ca=True)
    async with (
        member("a", Trust({signer.certificate: "b"}), credentials=of(tmp_path, "a")) as a,
        member("c", listing("a"), own_key=key_of("c", signer=signer)) as c,
    ):
        await assert_locked_out(a, "c", c)


@pytest.mark.parametrize("years", [(b"01", b"02"), (b"48", b"49")])
async def test_dates_of_listed_certificates_are_ignored(years):
    """Nobody checks the signature of a trusted certificate, so its dates can simply be changed."""
    der = bytearray(key_of("b").certificate)
    at = der.index(b"\x30\x1e\x17\x0d") + 4
    der[at : at + 2], der[at + 15 : at + 17] = years
    async with (
        member("a", Trust({bytes(der): "b"})) as a,
        member("b", listing("a"), own_key=OwnKey(bytes(der), key_of("b").key)) as b,
    ):
        assert await reaches(a, "b", b)
        assert await reaches(b, "a", a)


async def test_the_authority_counts_beside_the_list_with_its_own_rules(tmp_path, monkeypatch):
    make(tmp_path, "a", "c")
    async with (
        pair(credentials=of(tmp_path, "a")) as (a, b),
        member("c", listing("a"), own_key=None, credentials=of(tmp_path, "c")) as c,
    ):
        assert await reaches(a, "c", c)
        assert await reaches(c, "a", a)
        assert a.certified("c") == VerifiedPeer("c")
        a.set_trust(listing("b", by_authority=frozenset()))
        with pytest.raises(Unreachable):
            await c.call("a", b"x", 5)
        await assert_locked_out(a, "c", c)
        a.set_trust(listing("b", by_authority=frozenset("c")))
        for now, why in ((1e9, "is not yet valid"), (1e10, "has expired")):
            with monkeypatch.context() as clock:
                clock.setattr(time, "time", lambda now=now: now)
                await assert_locked_out(a, "c", c, f"certificate {why}")
        make(tmp_path, "--revoke", "c")
        a.refuse_revoked((tmp_path / "crl.pem").read_text())
        await assert_locked_out(a, "c", c, "certificate revoked")
        assert await reaches(a, "b", b)


def test_only_plain_self_signed_certificates_may_be_listed():
    good, authority = key_of("a").certificate, key_of("b", ca=True)
    check_certificate(good)
    for certificate, why in (
        (b"", "not an X.509"),
        (good + authority.certificate, "not an X.509"),
        (good * 20, "larger than 2048 bytes"),
        (authority.certificate, "a CA certificate"),
        (key_of("c", signer=authority).certificate, "not self-signed"),
    ):
        with pytest.raises(CredentialsError, match=why):
            check_certificate(certificate)
