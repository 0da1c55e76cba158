"""Encrypted connections: only members can communicate."""

from __future__ import annotations

import ssl
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from pathlib import Path

import msgspec
import pytest
import trio

from raftd.config.credentials import Credentials, CredentialsError
from raftd.transport import transport as calling_end
from raftd.transport.transport import Transport, Unreachable
from raftd.transport.trust import VerifiedPeer
from tests.raftd.transport.requester import Requester
from tests.raftd.transport.wire import (
    REQ_HELLO,
    eventually,
    frame,
    port_of,
    transport,
    trouble,
    until,
)
from tests.support.certificates import make, needs_openssl, of, revoke

pytestmark = [pytest.mark.system, needs_openssl]

LISTEN = "tls+tcp://127.0.0.1:0"


@pytest.fixture(scope="module")
def place(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("tls")
    make(directory, "node1", "node2")
    make(directory / "foreign", "node1", "node2")
    return directory


class Echo:
    """Returns each request, and remembers it."""

    def __init__(self) -> None:
        self.heard: list[bytes] = []

    async def __call__(self, request: bytes) -> bytes:
        self.heard.append(request)
        return request


@asynccontextmanager
async def calling(credentials: Credentials | None) -> AsyncIterator[Transport]:
    async with transport(Echo(), credentials=credentials) as opened:
        yield opened


async def _is_refused(caller: Transport, name: str, address: str) -> str:
    """Try again and again, for long enough to connect if that were possible. Returns the reason."""
    caller.set_peer(name, address)
    reasons = []
    for _ in range(10):
        with pytest.raises(Unreachable) as caught:
            await caller.call(name, b"let me in", 1)
        reasons.append(str(caught.value))
        await trio.sleep(0.05)
    return reasons[-1]


async def test_members_can_call_each_other(place: Path) -> None:
    echo, senders = Echo(), []
    async with (
        transport(echo, LISTEN, credentials=of(place, "node1"), senders=senders) as server,
        calling(of(place, "node2")) as client,
    ):
        assert server.address.startswith("tls+tcp://127.0.0.1:")
        client.set_peer("node1", server.address)
        large = bytes(range(256)) * 4000
        assert await eventually(lambda: client.call("node1", large, 5)) == large
        assert await client.call("node1", b"x", 5) == b"x"
        assert senders == [VerifiedPeer("node2")] * 2


@pytest.mark.parametrize(
    ("directory", "name"),
    [("foreign", "node1"), (".", "node2")],
    ids=["of another authority", "another member"],
)
async def test_a_server_without_the_expected_members_certificate_gets_no_request(
    place: Path, directory: str, name: str
) -> None:
    """The node that answers has the certificate `name` in `directory`. The caller expects node1."""
    echo = Echo()
    async with (
        transport(echo, LISTEN, credentials=of(place / directory, name)) as server,
        calling(of(place, "node2")) as client,
    ):
        assert "is not connected" in await _is_refused(client, "node1", server.address)
        assert echo.heard == []


async def test_a_caller_needs_a_certificate_of_the_authority(place: Path) -> None:
    echo = Echo()
    own = of(place, "node1")
    foreign = of(place / "foreign", "node2")
    mixed = Credentials(own.authority, foreign.certificate, foreign.key, foreign.file)
    async with transport(echo, LISTEN, credentials=own) as server:
        for stranger in (foreign, mixed):
            async with calling(stranger) as client:
                await _is_refused(client, "node1", server.address)
        async with calling(None) as client:
            plain = server.address.removeprefix("tls+")
            assert "is not connected" in await _is_refused(client, "node1", plain)
            why = await _is_refused(client, "node2", server.address)
            lacking = "it requires TLS, but this node has no [tls] section"
            assert why.endswith(lacking)
            assert client.trouble_with("node2") == f"{server.address}: {lacking}"
        assert echo.heard == []
        async with calling(of(place, "node2")) as client:
            client.set_peer("node1", server.address)
            assert await eventually(lambda: client.call("node1", b"x", 5)) == b"x"


async def test_unencrypted_requests_reach_no_handler(place: Path) -> None:
    echo = Echo()
    async with (
        transport(echo, LISTEN, credentials=of(place, "node1"), connections=8) as server,
        calling(of(place, "node2")) as client,
    ):
        streams = []
        for number in range(100):
            stream = await trio.open_tcp_stream("127.0.0.1", port_of(server))
            if number % 2:  # the others send nothing at all
                await stream.send_all(REQ_HELLO + frame(b"hello"))
            streams.append(stream)
        client.set_peer("node1", server.address)
        assert await eventually(lambda: client.call("node1", b"x", 5)) == b"x"
        assert echo.heard == [b"x"]
        for stream in streams:
            await stream.aclose()


async def test_a_member_needs_tls_1_3(place: Path) -> None:
    def ask(address: str, version: ssl.TLSVersion) -> bytes:
        with Requester(address, of(place, "node2"), version) as requester:
            return requester.call(b"x")

    async with transport(Echo(), LISTEN, credentials=of(place, "node1")) as node:
        assert await trio.to_thread.run_sync(ask, node.address, ssl.TLSVersion.TLSv1_3) == b"x"
        with pytest.raises(ssl.SSLError):
            await trio.to_thread.run_sync(ask, node.address, ssl.TLSVersion.TLSv1_2)


async def test_connections_with_a_revoked_certificate_end(tmp_path: Path) -> None:
    """Its connections are closed at both ends. Other connections stay."""
    names = ["node1", "node2", "node3"]
    make(tmp_path, *names)
    async with AsyncExitStack() as stack:
        nodes = {
            name: await stack.enter_async_context(
                transport(Echo(), LISTEN, credentials=of(tmp_path, name))
            )
            for name in names
        }
        ways = [(one, other) for one in names for other in names if one != other]
        for one, other in ways:
            nodes[one].set_peer(other, nodes[other].address)
        for one, other in ways:
            await eventually(partial(nodes[one].call, other, b"x", 5))

        revoke(tmp_path, "node3")
        for name in ("node1", "node2"):
            address = nodes[name].address
            nodes[name].renew(of(tmp_path, name))
            with pytest.raises(Unreachable):
                await nodes[name].call("node3", b"x", 5)
            assert nodes[name].address == address
        for one, other in ways:
            if "node3" in (one, other):
                await _is_refused(nodes[one], other, nodes[other].address)
            else:
                assert await eventually(partial(nodes[one].call, other, b"x", 5)) == b"x"
        why = await _trouble(nodes["node3"], of(tmp_path, "node1"), "node3")
        assert why == "its certificate is not trusted by this node: certificate revoked"


async def test_a_list_that_revokes_a_peer_is_refused(tmp_path: Path) -> None:
    make(tmp_path, "node1", "node2", "node3")
    async with (
        transport(Echo(), LISTEN, credentials=of(tmp_path, "node1")) as node1,
        transport(Echo(), LISTEN, credentials=of(tmp_path, "node2")) as node2,
    ):
        node1.set_peer("node2", node2.address)
        node1.set_peer("gone", "tls+tcp://127.0.0.1:1")
        make(tmp_path, "--revoke", "node3")
        await node1.check_revoked((tmp_path / "crl.pem").read_text())
        make(tmp_path, "--revoke", "node2")
        with pytest.raises(CredentialsError, match="the list would lock out the member node2"):
            await node1.check_revoked((tmp_path / "crl.pem").read_text())
    async with calling(None) as plain:
        with pytest.raises(CredentialsError, match="the leader has no"):
            await plain.check_revoked("")


async def test_the_newest_valid_list_is_used(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """It may come with the node's own files or from the cluster. An invalid list is never used."""
    make(tmp_path, "node1", "node2", "node3")
    own, other = of(tmp_path, "node1"), of(tmp_path, "node2")
    make(tmp_path, "--revoke", "node3")
    old = (tmp_path / "crl.pem").read_text()
    make(tmp_path, "--revoke", "node2")
    new = (tmp_path / "crl.pem").read_text()
    (tmp_path / "crl.pem").unlink()
    async with (
        transport(Echo(), LISTEN, credentials=own) as server,
        calling(other) as client,
    ):
        client.set_peer("node1", server.address)
        server.refuse_revoked("no list")
        assert "ignoring the cluster's certificate revocation list" in caplog.text
        server.refuse_revoked(old)
        assert await eventually(lambda: client.call("node1", b"x", 5)) == b"x"
        server.refuse_revoked(new)
        server.refuse_revoked(old)
        server.renew(own)
        with pytest.raises(Unreachable):
            while True:
                await client.call("node1", b"x", 5)
        await _is_refused(client, "node1", server.address)


async def test_a_list_of_another_authority_harms_nobody(tmp_path: Path) -> None:
    """For example, the authority was replaced because its key was stolen."""
    for authority in ("old", "new"):
        make(tmp_path / authority, "node1", "node2")
    make(tmp_path / "old", "--revoke", "node2")
    revoked = (tmp_path / "old" / "crl.pem").read_text()
    async with (
        transport(Echo(), LISTEN, credentials=of(tmp_path / "new", "node1")) as server,
        calling(of(tmp_path / "new", "node2")) as client,
    ):
        server.refuse_revoked(revoked)
        client.refuse_revoked(revoked)
        client.set_peer("node1", server.address)
        assert await eventually(lambda: client.call("node1", b"x", 5)) == b"x"


async def _trouble(server: Transport, own: Credentials, name: str = "node1") -> str | None:
    async with calling(own) as client:
        return await trouble(client, name, f"tls+tcp://127.0.0.1:{port_of(server)}")


async def test_the_reason_for_a_failed_connection_is_reported(place: Path) -> None:
    own, foreign = of(place, "node1"), of(place / "foreign", "node2")
    async with transport(Echo(), LISTEN, credentials=own) as server:
        assert await _trouble(server, of(place, "node2")) is None
        assert await _trouble(server, of(place, "node2"), "node3") == (
            "its certificate is not trusted by this node:"
            " it was issued for 'node1', not for 'node3'"
        )
        why = await _trouble(server, foreign)
        assert why is not None
        assert why.startswith(
            "its certificate is not trusted by this node: it was issued by another CA"
        )
        foreign = msgspec.structs.replace(foreign, authority=own.authority)
        why = await _trouble(server, foreign)
        assert why is not None
        assert why.startswith("it does not trust the certificate of this node (")
    assert await _trouble(server, own) == "connection refused"
    async with transport(Echo()) as plain:
        why = await _trouble(plain, own)
        assert why is not None
        assert why.startswith("it does not use TLS (")


async def test_a_certificate_outside_its_validity_causes_a_warning_until_a_peer_trusts_it(
    place: Path,
) -> None:
    """The clock of the host may have been wrong when the node started."""
    early = msgspec.structs.replace(of(place, "node1"), untimely="certificate is not yet valid")
    async with (
        transport(Echo(), LISTEN, credentials=early) as server,
        calling(of(place, "node2")) as client,
    ):
        (fact,) = server.facts()
        assert "certificate is not yet valid" in fact.cause
        assert fact.never_muted
        assert not list(client.facts())
        client.set_peer("node1", server.address)
        assert await eventually(lambda: client.call("node1", b"x", 5)) == b"x"
        assert not list(server.facts())


async def test_the_reason_for_a_failed_connection_is_logged_once(
    place: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(calling_end, "DIAGNOSIS_INTERVAL", 0.05)
    async with (
        transport(Echo(), LISTEN, credentials=of(place, "node1")) as server,
        calling(of(place, "node2")) as client,
    ):
        client.set_peer("node3", server.address)

        why = ""
        with trio.fail_after(20):
            while "its certificate is not trusted by this node" not in why:
                with pytest.raises(Unreachable) as caught:
                    await client.call("node3", b"x", 1)
                why = str(caught.value)
                await trio.sleep(0.01)
        await until(lambda: "cannot connect" in caplog.text)
        await trio.sleep(0.3)
        said = [each.getMessage() for each in caplog.records if "cannot connect" in each.msg]
        assert said == [f"cannot connect to {why.replace(' is not connected', '')}"]
