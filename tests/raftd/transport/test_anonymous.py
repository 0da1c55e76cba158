"""The one request of a caller without a certificate."""

import pytest
import trio

from raftd.transport import acceptor, anonymous
from raftd.transport.anonymous import Unreachable, WrongCertificate, call
from raftd.transport.trust import Trust, fingerprint
from tests.raftd.transport.handlers import welcome
from tests.raftd.transport.keys import client_context, key_of, listing
from tests.raftd.transport.raw_client import connect, until_closed
from tests.raftd.transport.wire import REQ_HELLO, frame, member, pair, port_of, until
from tests.support.certificates import needs_openssl

pytestmark = [pytest.mark.system, needs_openssl]


async def ask_a(node, request):
    return await call(node.address, [fingerprint(key_of("a").certificate)[:16]], request)


async def test_a_request_is_served_even_after_a_handler_has_failed():
    async with pair() as (a, b):
        heard = welcome(a)
        with pytest.raises(Unreachable, match="closed the connection") as caught:
            await ask_a(a, b"fail")
        assert caught.value.sent
        assert await ask_a(a, bytes(4096)) == bytes(409_600)
        a.set_trust(listing("a"))
        assert await b.call_anonymous("a", b"x") == b"x" * 100
        assert heard[-1] == (b"x", "127.0.0.1")


async def test_a_node_with_another_certificate_gets_nothing():
    async with member("b", listing("b")) as b:
        heard = welcome(b)
        for expected in (fingerprint(key_of("a").certificate), b""):
            with pytest.raises(WrongCertificate):
                await call(b.address, [expected], b"secret")
        assert not heard


async def test_anonymous_requests_need_a_handler_and_listed_certificates():
    async with member("a", listing("a")) as a:
        with pytest.raises(Unreachable):
            await ask_a(a, b"x")
        heard = welcome(a)
        a.set_trust(Trust())
        with pytest.raises(Unreachable):
            await ask_a(a, b"x")
        assert not heard


@pytest.mark.parametrize(
    "data",
    [b"\0\0\0\5half", (4097).to_bytes(4) + bytes(4097), REQ_HELLO + frame(b"x")],
    ids=["incomplete", "too large", "like a member"],
)
async def test_a_malformed_request_reaches_no_handler(data, mock_clock):
    mock_clock.rate, senders = 1, []
    async with member("a", listing("a"), senders=senders) as a:
        heard = welcome(a)
        async with trio.SSLStream(await connect(port_of(a)), client_context()) as caller:
            await caller.send_all(data)
            await trio.sleep(0.05)
            mock_clock.jump(acceptor.HANDSHAKE_TIMEOUT)
            with trio.fail_after(20):
                await until_closed(caller)
        assert heard == senders == []


async def test_requests_have_a_concurrency_limit_and_a_timeout(mock_clock):
    async def unanswered(request):
        with pytest.raises(Unreachable, match="closed the connection"):
            await ask_a(a, request)

    async with member("a", listing("a")) as a:
        heard, mock_clock.rate = welcome(a), 0.2
        async with trio.open_nursery() as nursery:
            for _ in range(anonymous.MAX_CONCURRENT):
                nursery.start_soon(unanswered, b"wait")
            await until(lambda: len(heard) == anonymous.MAX_CONCURRENT)
            await unanswered(b"x")
            mock_clock.jump(anonymous.RESPONSE_TIMEOUT)
        assert await ask_a(a, b"x") == b"x" * 100
