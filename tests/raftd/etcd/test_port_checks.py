"""The status reports a port that clients could not fail over to, until it is corrected."""

import msgspec
import pytest
import trio

from raftd.api.auth.client_list import Port
from raftd.etcd.admission import Admission
from raftd.etcd.port_checks import INTERVAL_S
from raftd.workloads import keys
from tests.raftd.api.findings import causes


@pytest.mark.long
async def test_a_lone_port_an_unresolvable_name_and_refused_logins_are_reported(
    autojump_clock, port, monkeypatch
):
    leader, endpoints = await port.cluster.leader(), port.port.api.endpoints
    other = endpoints.id_of(leader.name)

    async def resolve(host, _port):
        if host != "known":
            raise OSError

    async def problem(host, needs_certificate):
        record = msgspec.json.encode(Port(other, "", needs_certificate=needs_certificate))
        await leader.put(keys.ETCD_MEMBERS + leader.name, f"{other:x} https://{host}:2379")
        await leader.put(keys.ETCD_PORTS + leader.name, record.decode())
        await trio.sleep(INTERVAL_S)
        return await causes(leader, "port-unusable")

    monkeypatch.setattr(trio.socket, "getaddrinfo", resolve)
    for host, is_reported in (("localhost", False), ("127.0.0.1", False), ("own", True)):
        monkeypatch.setattr(endpoints, "_urls", (f"https://{host}:2379",))
        await trio.sleep(2 * INTERVAL_S)
        assert ("no other member" in await causes(leader, "port-unusable")) == is_reported
    assert "cannot resolve https://unknown:2379" in await problem("unknown", True)
    assert not await problem("known", False)
    monkeypatch.setattr(Admission, "has_passwords", True)
    assert "allow_no_certificate" in await problem("known", False)
    assert not await problem("known", True)
