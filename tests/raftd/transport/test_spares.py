"""Spare connections: when they are opened and closed, and whom they accept."""

import socket
from pathlib import Path

import pytest
import trio
import trio.lowlevel

from raftd.transport import spares, streams
from raftd.transport.server import MAX_CONNECTIONS
from raftd.transport.transport import Unreachable
from raftd.transport.trust import Trust, VerifiedPeer
from tests.raftd.transport import wire
from tests.raftd.transport.handlers import echo
from tests.raftd.transport.keys import key_of, listing
from tests.raftd.transport.wire import caller, eventually, member, pair, port_of, proxy, until
from tests.support.certificates import needs_openssl


@pytest.fixture(autouse=True)
def _patient_spares(monkeypatch):
    monkeypatch.setattr(spares, "PROBE_TIMEOUT", 20.0)
    monkeypatch.setattr(spares, "LIFETIME", 100.0)


def descriptors():
    return len([*Path("/proc/self/fd").iterdir()])


@pytest.mark.usefixtures("each_scheme")
async def test_each_outage_gets_a_new_connection():
    async with wire.transport(echo) as a, proxy(port_of(a)) as link, caller() as b:
        b.set_peer("a", link.address)
        await eventually(lambda: b.call("a", b"x", 5))
        for _ in range(2):
            link.frozen = link.accepted.__ge__
            stuck = b.call("a", b"old", 100)
            assert await b.open_spare("a", 0)
            assert not await b.open_spare("a", 100)
            assert await b.call("a", b"new", 20, spare=True) == b"answer to new"
            assert not stuck.is_done
        link.thaw()
        assert await stuck == b"answer to old"


@pytest.mark.usefixtures("each_scheme")
async def test_attempts_leave_no_descriptor_and_no_warning(monkeypatch, caplog):
    """Each spare lives until it has connected. nng can leak the socket if its dialer is closed at
    the very moment when it connects, but a node keeps a spare for at least half a second."""
    async with wire.transport(echo, connections=MAX_CONNECTIONS) as a, caller() as b:
        b.set_peer("a", a.address)
        await eventually(lambda: b.call("a", b"x", 5))
        before = descriptors()
        for _ in range(10):
            async with trio.open_nursery() as nursery:
                for _ in range(20):
                    nursery.start_soon(b.open_spare, "a", 100)
            await b.call("a", b"x", 20, spare=True)
            b._spares.close("a")
        monkeypatch.setattr(spares, "LIFETIME", 1.0)
        assert await b.open_spare("a", 100)
        await until(lambda: not b.has_spare("a") and descriptors() <= before)
    assert not caplog.records


@needs_openssl
async def test_a_removed_peer_keeps_no_spare():
    async with pair() as (_, b):
        assert await b.open_spare("a", 0)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(b.open_spare, "a", 0)
            await trio.lowlevel.checkpoint()
            await trio.lowlevel.checkpoint()
            b.remove_peer("a")
        assert not b.has_spare("a")


async def test_no_attempt_is_made_where_plaintext_is_forbidden():
    async with wire.transport(echo) as a, caller(allow_plaintext=False) as b:
        b.set_peer("a", a.address)
        assert not await b.open_spare("a", 0)


@needs_openssl
async def test_each_response_has_the_identity_of_its_own_connection():
    """The address leads to a host with another key when the spare is opened."""
    first, second, senders = key_of("a"), key_of("a", 1), []
    async with (
        pair() as (a, b),
        member("a", listing("b"), own_key=second, senders=senders) as other,
        proxy(port_of(a)) as link,
    ):
        b.set_peer("a", f"tls+{link.address}")
        await eventually(lambda: b.call("a", b"x", 5))
        link.port = port_of(other)
        assert await b.open_spare("a", 0)
        with pytest.raises(Unreachable):
            await b.call("a", b"x", 0.5, spare=True)
        assert not senders
        b.set_trust(Trust({first.certificate: "a", second.certificate: "a"}))
        for key in (second, first):
            await b.call("a", b"x", 20, spare=key is second)
            assert b.certified("a") == VerifiedPeer("a", key.certificate)
        in_flight = b.call("a", b"x", 5, spare=True)
        b.set_trust(listing("a"))
        assert isinstance(in_flight.error, Unreachable)


@needs_openssl
@pytest.mark.parametrize("is_supported", [True, False])
async def test_linear_timeouts_are_optional(monkeypatch, is_supported):
    option = streams._TCP_THIN_LINEAR_TIMEOUTS
    if not is_supported:
        monkeypatch.setattr(streams, "_TCP_THIN_LINEAR_TIMEOUTS", 9999)
    async with pair() as (_, b):
        assert b._dialer("a").link._outer.getsockopt(socket.IPPROTO_TCP, option) == is_supported
