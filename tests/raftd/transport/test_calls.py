"""Calls and their responses over real sockets, with a network that works."""

from __future__ import annotations

import socket
from contextlib import closing
from pathlib import Path

import pynng
import pytest
import trio
import trio.testing

from raftd.scheduler.scheduler import Scheduler
from raftd.transport import transport as calling_end
from raftd.transport.contexts import Context
from raftd.transport.transport import AddressInUse, CannotListen, Transport, Unreachable
from tests.raftd.transport.handlers import echo, unanswered
from tests.raftd.transport.wire import MAX_BYTES, caller, eventually, port_of, transport, until

pytestmark = pytest.mark.system


async def test_a_call_returns_its_answer() -> None:
    async with transport(echo) as server, caller() as client:
        client.set_peer("a", server.address)
        assert await eventually(lambda: client.call("a", b"x", 5)) == b"answer to x"
        assert await client.call("a", b"", 5) == b"answer to "
        assert await client.call("a", bytes(range(256)), 5) == b"answer to " + bytes(range(256))


async def test_two_transports_can_call_each_other() -> None:
    async with transport(echo) as one, transport(echo) as two:
        one.set_peer("two", two.address)
        two.set_peer("one", one.address)
        assert await eventually(lambda: one.call("two", b"x", 5)) == b"answer to x"
        assert await eventually(lambda: two.call("one", b"y", 5)) == b"answer to y"


async def test_messages_are_accepted_exactly_up_to_the_size_limit(
    caplog: pytest.LogCaptureFixture,
) -> None:
    """pitfall 73"""
    wanted = MAX_BYTES
    handled = 0

    async def answer(request: bytes) -> bytes:
        nonlocal handled
        handled += 1
        return bytes(wanted)

    async with transport(answer) as server, caller() as client:
        client.set_peer("a", server.address)
        await eventually(lambda: client.call("a", b"x", 5))
        assert len(await client.call("a", bytes(MAX_BYTES), 5)) == MAX_BYTES
        before = handled
        with pytest.raises(Unreachable, match="too large") as caught:
            await client.call("a", bytes(MAX_BYTES + 1), 5)
        assert not caught.value.sent
        assert handled == before
        wanted = MAX_BYTES + 1
        with pytest.raises(Unreachable, match="did not respond"):
            await client.call("a", b"x", 0.05)
        await until(lambda: "dropped a response" in caplog.text)
        wanted = 1
        assert await client.call("a", b"x", 5) == b"\0"


async def test_many_calls_at_a_time_each_get_their_own_answer() -> None:
    """The responses arrive in a different order than the requests were sent."""

    async def handler(request: bytes) -> bytes:
        await trio.sleep((int(request) * 7 % 5) / 1000)
        return request * 2

    async with transport(handler) as server, caller() as client:
        client.set_peer("a", server.address)
        await eventually(lambda: client.call("a", b"0", 5))

        async def one(number: int) -> None:
            assert await client.call("a", b"%d" % number, 10) == b"%d" % number * 2

        async with trio.open_nursery() as nursery:
            for number in range(100):
                nursery.start_soon(one, number)


async def test_a_slow_request_does_not_delay_others() -> None:
    release = trio.Event()

    async def handler(request: bytes) -> bytes:
        if request == b"slow":
            await release.wait()
        return request

    async with transport(handler) as server, caller() as client, trio.open_nursery() as nursery:
        client.set_peer("a", server.address)
        await eventually(lambda: client.call("a", b"x", 5))

        async def slow() -> None:
            assert await client.call("a", b"slow", 20) == b"slow"

        nursery.start_soon(slow)
        for _ in range(20):
            assert await client.call("a", b"quick", 5) == b"quick"
        release.set()


async def test_no_answer_is_a_timeout_and_a_broken_handler_is_logged(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async def handler(request: bytes) -> bytes | None:
        if request == b"broken":
            raise ZeroDivisionError
        return request if request == b"good" else None

    async with transport(handler, receivers=1) as server, caller() as client:
        client.set_peer("a", server.address)
        await eventually(lambda: client.call("a", b"good", 5))
        for request in (b"silent", b"broken", b"silent", b"broken"):
            with pytest.raises(
                Unreachable, match=r"a \(tcp://.*\) did not respond within"
            ) as caught:
                await client.call("a", request, 0.05)
            assert caught.value.sent
            assert await client.call("a", b"good", 5) == b"good"
    assert caplog.text.count("failed to handle a request") == 2
    assert "ZeroDivisionError" in caplog.text


async def test_a_late_answer_is_never_taken_for_another() -> None:
    release = trio.Event()

    async def handler(request: bytes) -> bytes:
        if request.startswith(b"late"):
            await release.wait()
        return request

    async with transport(handler) as server, caller() as client:
        client.set_peer("a", server.address)
        await eventually(lambda: client.call("a", b"x", 5))
        for number in range(5):
            with pytest.raises(Unreachable):
                await client.call("a", b"late%d" % number, 0.02)
        release.set()
        for number in range(50):
            assert await client.call("a", b"%d" % number, 5) == b"%d" % number


async def test_a_cancelled_call_ends_at_once_and_leaves_the_peer_usable() -> None:
    async def handler(request: bytes) -> bytes:
        if request == b"slow":
            await trio.sleep_forever()
        return request

    async with transport(handler) as server, caller() as client:
        client.set_peer("a", server.address)
        await eventually(lambda: client.call("a", b"x", 5))
        with trio.fail_after(10):
            with trio.move_on_after(0.02) as scope:
                await client.call("a", b"slow", 1000)
            assert scope.cancelled_caught
            assert await client.call("a", b"x", 5) == b"x"


async def test_closing_and_removing_end_calls_that_are_under_way() -> None:
    """pitfall 97"""
    asked = trio.Event()

    async def handler(request: bytes) -> bytes:
        if request == b"x":
            return request
        asked.set()
        await trio.sleep_forever()
        raise AssertionError

    async with transport(handler) as server:
        for end in ("remove", "close", "set"):
            async with caller() as client, trio.open_nursery() as nursery:
                client.set_peer("a", server.address)
                await eventually(lambda: client.call("a", b"x", 5))
                asked = trio.Event()
                failures: list[Unreachable] = []
                failed = trio.Event()

                async def call() -> None:
                    try:
                        await client.call("a", b"long", 1000)
                    except Unreachable as error:
                        failures.append(error)  # noqa: B023
                        failed.set()  # noqa: B023

                nursery.start_soon(call)
                await asked.wait()
                if end == "remove":
                    client.remove_peer("a")
                elif end == "set":
                    client.set_peer("a", "tcp://127.0.0.1:1")
                else:
                    await client.aclose()
                with trio.fail_after(10):
                    await failed.wait()
                assert failures[0].sent
                with pytest.raises(Unreachable):
                    await client.call("a", b"x", 0.05)


async def test_closing_the_answering_end_returns_from_serve(scheduler: Scheduler) -> None:
    """pitfall 97"""
    server = Transport(scheduler, "tcp://127.0.0.1:0", max_message_bytes=100)
    with trio.fail_after(10):
        async with trio.open_nursery() as nursery:
            await nursery.start(server.serve, echo)
            await server.aclose()
    await server.aclose()


@pytest.mark.parametrize("listen", ["tcp://127.0.0.1:0", "ipc://{directory}/s"])
async def test_a_node_that_has_stopped_answering_calls_nobody(scheduler, tmp_path, listen):
    """A stopping leader may wait long for a hung disk. Its heartbeats would prevent an election."""
    listen = listen.format(directory=tmp_path)
    stopping = Transport(scheduler, listen, max_message_bytes=100, allow_plaintext=True)
    try:
        async with transport(echo, "tcp://127.0.0.1:0") as follower:
            stopping.set_peer("a", follower.address)
            async with trio.open_nursery() as nursery:
                await nursery.start(stopping.serve, unanswered)
                await eventually(lambda: stopping.call("a", b"x", 5))
                nursery.cancel_scope.cancel()
            with pytest.raises(Unreachable, match="this node is stopping") as caught:
                await stopping.call("a", b"x", 5)
            assert not caught.value.sent
    finally:
        await stopping.aclose()


async def test_calls_reach_a_peer_at_its_new_address() -> None:
    async def moved(request: bytes) -> bytes:
        return b"new address got " + request

    async with transport(echo) as old, transport(moved) as new, caller() as client:
        client.set_peer("a", old.address)
        client.set_peer("a", old.address)
        assert await eventually(lambda: client.call("a", b"x", 5)) == b"answer to x"
        client.set_peer("a", new.address)
        assert await eventually(lambda: client.call("a", b"x", 5)) == b"new address got x"
    client.remove_peer("never heard of")


async def test_an_unknown_peer_is_unreachable() -> None:
    async with caller() as client:
        with pytest.raises(Unreachable, match="the address of b is unknown") as caught:
            await client.call("b", b"x", 1000)
        assert not caught.value.sent


@pytest.mark.parametrize(
    "address", ["", "nonsense", "tcp://", "tcp://127.0.0.1", "ipc:", "tcp://[::1:5", "http://a:1"]
)
async def test_an_invalid_address_is_unreachable(address: str) -> None:
    async with caller() as client:
        client.set_peer("b", address)
        with pytest.raises(Unreachable, match="invalid address") as caught:
            await client.call("b", b"x", 1000)
        assert not caught.value.sent


async def test_plaintext_must_be_allowed_on_the_dialing_node(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Whatever address the other members have for it."""
    monkeypatch.setattr(calling_end, "DIAGNOSIS_INTERVAL", 0.01)
    why = "its address is not encrypted; change it to a tls"
    async with transport(echo) as server, caller(allow_plaintext=False) as client:
        client.set_peer("a", server.address)
        assert why in (client.trouble_with("a") or "")
        for _ in range(3):
            with pytest.raises(Unreachable, match=why) as caught:
                await client.call("a", b"x", 5)
            assert not caught.value.sent
            await trio.sleep(0.05)
    assert [why in message for message in caplog.messages] == [True], "said once"


@pytest.mark.parametrize("address", ["tcp://127.0.0.1:1", "tcp://no-such-host.invalid:7001"])
async def test_a_call_to_a_peer_that_cannot_be_reached_fails_at_once(address: str) -> None:
    async with caller() as client:
        client.set_peer("b", address)
        with trio.fail_after(10), pytest.raises(Unreachable, match="not connected") as caught:
            await client.call("b", b"x", 1000)
        assert not caught.value.sent
        assert address in str(caught.value)


async def test_an_address_in_use_is_reported(scheduler: Scheduler) -> None:
    async with transport(echo) as server:
        second = Transport(scheduler, server.address, max_message_bytes=100)
        with pytest.raises(AddressInUse, match="in use by another program"):
            await second.serve(unanswered)
    with socket.socket() as other:
        other.bind(("127.0.0.1", 0))
        other.listen()
        address = f"tcp://127.0.0.1:{other.getsockname()[1]}"
        with pytest.raises(AddressInUse, match=address):
            await Transport(scheduler, address, max_message_bytes=100).serve(unanswered)


@pytest.mark.parametrize(
    "address",
    ["ipc:///no/such/directory", "nonsense", "tcp://[::1:5"],
)
async def test_an_address_that_cannot_be_listened_on_is_reported(
    scheduler: Scheduler, address: str
) -> None:
    with pytest.raises(CannotListen, match="cannot listen on"):
        await Transport(scheduler, address, max_message_bytes=100).serve(unanswered)


async def test_an_address_can_be_reused_immediately_after_a_restart() -> None:
    async with transport(echo) as server, caller() as client:
        client.set_peer("a", server.address)
        await eventually(lambda: client.call("a", b"x", 5))
        address = server.address
    async with transport(echo, address) as server, caller() as client:
        client.set_peer("a", server.address)
        await eventually(lambda: client.call("a", b"x", 5))


async def test_calls_work_over_ipv6() -> None:
    try:
        with socket.socket(socket.AF_INET6) as probe:
            probe.bind(("::1", 0))
    except OSError:
        pytest.skip("this host has no IPv6")
    async with transport(echo, "tcp://[::1]:0") as server, caller() as client:
        assert server.address == f"tcp://[::1]:{port_of(server)}"
        client.set_peer("a", server.address)
        assert await eventually(lambda: client.call("a", b"x", 5)) == b"answer to x"


def resident_bytes() -> int:
    return int(Path("/proc/self/statm").read_text().split()[1]) * 4096


def unused(*what: object) -> None:
    raise AssertionError(what)


async def test_what_is_not_sent_does_not_stay_in_memory(scheduler: Scheduler) -> None:
    message = bytes(range(256)) * 4096
    with pynng.Req0(resend_time=-1) as lonely:

        def fail_to_send() -> None:
            context = Context(scheduler, lonely, unused, unused)
            assert not context.send(message)
            assert not context.has_sent()
            assert not context.stop_sending()
            context.close()

        for _ in range(5):
            fail_to_send()
        before = resident_bytes()
        for _ in range(100):
            fail_to_send()
        assert resident_bytes() - before < 30 * len(message)


async def test_a_request_that_was_sent_late_is_reported_as_sent(scheduler: Scheduler) -> None:
    """An unsent request may be repeated. nng 1.12 fails this test, because canceling a finished
    operation overwrites its result."""
    address = "inproc://sent-late"
    with (
        pynng.Req0(resend_time=-1) as client,
        pynng.Rep0(listen=address, recv_timeout=20_000) as server,
        closing(Context(scheduler, client, unused, unused)) as context,
    ):
        assert not context.send(b"request")
        client.dial(address, block=True)
        assert server.recv() == b"request"
        pynng.lib.nng_aio_wait(context._sending)  # `has_sent` would also collect the result
        assert context.stop_sending()


async def test_a_context_closed_while_sending_gives_the_message_back(scheduler: Scheduler) -> None:
    with pynng.Req0(resend_time=-1) as lonely:
        context = Context(scheduler, lonely, unused, unused)
        assert not context.send(b"x")
        context.close()
        assert not context.stop_sending()
        with pytest.raises(pynng.Closed):
            context.send(b"x")


async def test_a_context_closed_while_receiving_calls_nobody_back(scheduler: Scheduler) -> None:
    with pynng.Rep0() as lonely:
        context = Context(scheduler, lonely, unused, unused)
        context.receive()
        context.close()
        with trio.fail_after(20):
            while context._is_receiving:  # noqa: ASYNC110 - nng's own threads
                await trio.sleep(0.001)


async def test_receivers_are_added_while_requests_wait() -> None:
    waiting, all_arrived = [], trio.Event()

    async def handler(request):
        if request == b"wait":
            waiting.append(request)
            if len(waiting) == 150:
                all_arrived.set()
            await all_arrived.wait()
        return request

    async with transport(handler, receivers=150) as server, caller() as client:
        client.set_peer("a", server.address)
        await eventually(lambda: client.call("a", b"hello", 5))
        calls = [client.call("a", b"wait", 20) for _ in range(150)]
        assert [await each for each in calls] == waiting
