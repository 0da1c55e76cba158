"""Host names, name servers that fail, and addresses that come late."""

import socket
import threading

import pytest
import trio

from raftd.transport import anonymous, hosts, listening, peer
from raftd.transport import transport as calling_end
from raftd.transport.transport import AddressInUse, CannotListen, Unreachable
from raftd.transport.trust import fingerprint
from tests.raftd.transport.handlers import echo, welcome
from tests.raftd.transport.keys import key_of, listing
from tests.raftd.transport.wire import (
    caller,
    eventually,
    member,
    port_of,
    transport,
    trouble,
    until,
)
from tests.support.certificates import needs_openssl
from tests.support.daemons.cluster import free_port

pytestmark = [pytest.mark.system, needs_openssl]
both_schemes = pytest.mark.parametrize("scheme", ["tcp", "tls+tcp"])


class NameServer(dict):
    """The IP addresses of each name. Lookups block while `answers` is not set."""

    def __init__(self):
        self.answers = threading.Event()
        self.answers.set()
        self.asked = 0
        self._numeric = socket.getaddrinfo

    def getaddrinfo(self, host, port, family=0, kind=0, proto=0, flags=0):
        if flags & socket.AI_NUMERICHOST or host[:1].isdigit():
            return self._numeric(host, port, family, kind, proto, flags)
        self.asked += 1
        assert self.answers.wait(30)
        if host.decode() not in self:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return [self._numeric(ip, port, family, kind)[0] for ip in self[host.decode()]]


@pytest.fixture
def names(monkeypatch):
    server = NameServer()
    monkeypatch.setattr(socket, "getaddrinfo", server.getaddrinfo)
    monkeypatch.setattr(hosts, "LOOKUP_INTERVAL", 0.01)
    monkeypatch.setattr(peer, "DIAL_TIMEOUTS", (0.2, 6))
    monkeypatch.setattr(listening, "RETRY_INTERVAL", 0.01)
    monkeypatch.setattr(listening, "RESOLVE_INTERVAL", 0.01)
    yield server
    server.answers.set()


def node(listen=""):
    return member("a", listing("a"), listen=listen)


def listens(server, ip):
    with socket.socket() as sock:
        return sock.connect_ex((ip, port_of(server))) == 0


async def reaches(client, address):
    client.set_peer("a", address)
    return await eventually(lambda: client.call("a", b"x", 5)) == b"x"


async def test_a_refused_connection_is_reported_until_the_peer_listens(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(calling_end, "DIAGNOSIS_INTERVAL", 0.02)
    caplog.set_level("INFO")
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))  # nobody listens
        address = f"tcp://127.0.0.1:{taken.getsockname()[1]}"
        async with caller() as client:
            client.set_peer("a", address)
            await until(lambda: client.trouble_with("a") is not None)
            assert client.trouble_with("a") == f"{address}: connection refused"
            with pytest.raises(Unreachable, match="not connected: connection refused"):
                await client.call("a", b"x", 5)
            await trio.sleep(0.1)
            said = [each for each in caplog.messages if "cannot connect" in each]
            assert said == [f"cannot connect to a ({address}): connection refused"]
            taken.close()
            async with transport(echo, address):
                await eventually(lambda: client.call("a", b"x", 5))
                await until(lambda: f"reconnected to a ({address})" in caplog.messages)
                assert client.trouble_with("a") is None


@both_schemes
async def test_each_address_of_a_name_is_tried_and_reported(names, scheme):
    async with node() as client:
        async with node(f"{scheme}://127.0.0.3:0") as server:
            address = f"{scheme}://a:{port_of(server)}"
            assert await trouble(client, "a", address) == (
                "this host cannot resolve the name a (Name or service not known)"
            )
            names["a"] = ["127.0.0.2", "127.0.0.3"]
            assert await reaches(client, address)
        await until(lambda: not listens(server, "127.0.0.3"))
        assert await trouble(client, "a", address) == (
            "connection refused (127.0.0.2); connection refused (127.0.0.3)"
        )


async def test_another_node_at_the_first_address_is_skipped(names):
    names["a"] = ["127.0.0.2", "127.0.0.3"]
    async with (
        node("tls+tcp://127.0.0.3:0") as server,
        member("b", listing("a"), listen=f"tls+tcp://127.0.0.2:{port_of(server)}") as client,
    ):
        address = f"tls+tcp://a:{port_of(server)}"
        server.set_trust(listing("b"))
        assert await reaches(client, address)
        welcome(server)
        assert await anonymous.call(address, [fingerprint(key_of("a").certificate)], b"x")


@both_schemes
async def test_an_unresponsive_address_is_skipped(names, scheme, monkeypatch):
    names["a"] = ["127.0.0.2", "127.0.0.3"]
    async with node(f"{scheme}://127.0.0.3:0") as server, node() as client:
        full = ("127.0.0.2", port_of(server))
        with socket.create_server(full, backlog=0), socket.create_connection(full):
            assert await reaches(client, f"{scheme}://a:{full[1]}")
            monkeypatch.setattr(hosts, "CONNECT_TIMEOUT", 0.01)
            assert await trouble(client, "a", f"{scheme}://127.0.0.2:{full[1]}") == hosts.TIMED_OUT


@both_schemes
async def test_a_slow_name_server_is_asked_once_and_an_absent_one_is_not_needed_again(
    names, scheme
):
    names["a"] = ["127.0.0.3"]
    names.answers.clear()
    async with node() as client:
        async with node(f"{scheme}://127.0.0.3:0") as server:
            address = f"{scheme}://a:{port_of(server)}"
            client.set_peer("a", address)
            await until(lambda: names.asked)
            for _ in range(5):
                client._dialer("a").redial()
                await trio.sleep(0.01)
            assert names.asked == 1
            names.answers.set()
            assert await reaches(client, address)
        del names["a"]
        async with node(server.address):
            client._dialer("a").redial()
            assert await reaches(client, address)
        names["a"] = ["127.0.0.4"]
        async with node(f"{scheme}://127.0.0.4:{port_of(server)}"):
            assert await reaches(client, address)


@pytest.mark.parametrize("known", [{"a": ["127.0.1.1"]}, {}])
async def test_with_tls_a_node_listens_everywhere_until_it_knows_its_address(names, known):
    names.update(known)
    async with node("tls+tcp://a:0") as server, node() as client:
        assert warnings(server) == []
        assert await reaches(client, f"tls+tcp://127.0.0.5:{port_of(server)}")
        names["a"] = ["127.0.0.3"]
        await until(lambda: not listens(server, "127.0.0.5"))
        assert listens(server, "127.0.0.3")


async def test_without_tls_a_node_reports_why_its_name_gives_no_usable_address(names, caplog):
    async with node("tcp://a:0") as server:
        assert "cannot resolve the name a" in warnings(server)[0]
        names["a"] = ["127.0.1.1"]
        await until(
            lambda: "a resolves to the loopback address 127.0.1.1" in "".join(warnings(server))
        )
        assert warnings(server)[0] in caplog.messages
        server.address = str(server._server._listening.address)
        assert listens(server, "127.0.1.1")
        assert not listens(server, "127.0.0.5")


@both_schemes
@pytest.mark.parametrize("name", ["a", "localhost"])
async def test_a_node_listens_on_all_addresses_of_its_name_and_on_no_other(names, scheme, name):
    names.update(a=["127.0.0.2", "127.0.0.3"], localhost=["127.0.0.1"])
    async with node(f"{scheme}://{name}:0") as server:
        assert warnings(server) == []
        assert all(listens(server, ip) for ip in names[name])
        assert not listens(server, "127.0.0.5")


@both_schemes
async def test_a_node_waits_for_its_address_and_calls_nobody_meanwhile(
    names, scheme, monkeypatch, caplog
):
    here, address = {"127.0.0.1"}, f"{scheme}://127.0.0.3:{free_port()}"
    monkeypatch.setattr(listening, "_is_local", here.__contains__)
    async with node(address) as server, node(f"{scheme}://127.0.0.1:0") as client:
        assert "this host does not have the address 127.0.0.3" in warnings(server)[0]
        await trio.sleep(0.05)
        assert caplog.messages == warnings(server)
        assert await trouble(server, "a", client.address) is None
        with pytest.raises(Unreachable, match="waiting for its listen address"):
            await server.call("a", b"x", 5)
        here.add("127.0.0.3")
        assert await reaches(server, client.address)
        assert await reaches(client, address)
        assert warnings(server) == []


async def test_an_address_can_be_checked_before_a_node_starts():
    async with node("tls+tcp://127.0.0.3:0") as server:
        with pytest.raises(AddressInUse):
            await listening.check_listen(server.address)
    await listening.check_listen(server.address)
    with pytest.raises(CannotListen, match="no such address"):
        await listening.check_listen("tls+tcp://203.0.113.77:7001")


def warnings(transport):
    return [fact.cause for fact in transport.facts()]
