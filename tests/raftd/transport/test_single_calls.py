"""A call to another address leaves the regular connection alone, and checks the certificate."""

import pytest

from raftd.transport.transport import Unreachable
from tests.raftd.transport import wire
from tests.raftd.transport.handlers import echo
from tests.raftd.transport.wire import caller, eventually, port_of, proxy
from tests.support.certificates import needs_openssl


@pytest.mark.usefixtures("each_scheme")
async def test_the_regular_connection_and_its_calls_are_not_affected():
    async with wire.transport(echo) as a, proxy(port_of(a)) as link, caller() as b:
        b.set_peer("a", link.address)
        await eventually(lambda: b.call("a", b"x", 5))
        link.frozen = link.accepted.__ge__
        stuck = b.call("a", b"old", 100)
        assert await b.call_at("a", a.address, b"new", 20) == b"answer to new"
        assert not stuck.is_done
        link.thaw()
        assert await stuck == b"answer to old"


@pytest.mark.parametrize("address", ["tcp://", "ipc://{}/missing.sock"])
async def test_an_invalid_or_unused_address_fails_before_anything_is_sent(tmp_path, address):
    async with caller() as b:
        with pytest.raises(Unreachable) as raised:
            await b.call_at("a", address.format(tmp_path), b"x", 1000)
        assert not raised.value.sent


@needs_openssl
async def test_the_certificate_must_belong_to_the_member(monkeypatch):
    monkeypatch.setattr(wire, "SCHEME", "tls+tcp")
    async with wire.transport(echo) as a, caller() as b:
        assert await b.call_at("a", a.address, b"x", 20) == b"answer to x"
        with pytest.raises(Unreachable):
            await b.call_at("c", a.address, b"x", 1)
