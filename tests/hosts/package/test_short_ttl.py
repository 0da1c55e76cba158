"""Addresses with the short default TTL stay on their host during routine work and short outages."""

from __future__ import annotations

import json
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.hosts.package.faults import blackout

ADDRESSES = [f"raftd-address@192.0.2.{each}-24" for each in range(100, 110)]
AGENTS = " ".join(f"raftd-elect@{each}" for each in ADDRESSES)
AFTER_UPDATE = f"""
for agent in {AGENTS}; do /usr/lib/raftd/after-update $agent.service; done
/usr/lib/raftd/after-update raftd@{{node}}.service
"""
ECHO = """
import socket
server = socket.create_server(("", 7777))
open("/run/listening", "w")
connection, _ = server.accept()
open("/run/connected", "w")
connection.sendall(connection.recv(4))
"""
CALL = """
import os, socket, time
connection = socket.create_connection(("192.0.2.100", 7777))
while not os.path.exists("/run/send"):
    time.sleep(0.1)
connection.sendall(b"ping")
open("/run/response", "wb").write(connection.recv(4))
"""


@pytest.mark.long
def test_restarts_reloads_and_upgrades_interrupt_no_address(three_hosts):
    first = three_hosts["node1"]

    def wait_for_agents(count):
        first.until(f"test $(raftctl kv range raftd/agents/ --keys-only | wc -l) = {count}")

    def on(nodes, script):
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda node: three_hosts[node].sh(script.format(node=node)), nodes))
        first.until("raftctl status | grep 'any one node'")

    def wait_for_reloads(count):
        for host in three_hosts.values():
            host.until(f"test $(journalctl -t raftd-elect | grep -c reloading:) = {10 * count}")

    def runs():
        return [first.show(each, "InvocationID") for each in ADDRESSES]

    for number, host in enumerate(three_hosts.values(), 1):
        for each in AGENTS.split():
            host.sh(f"systemctl enable --now {each}")
        wait_for_agents(10 * number)
    first.until(f"systemctl show -P ActiveState {' '.join(ADDRESSES)} | grep -cx active | grep 10")
    before = runs()
    shown = json.loads(first.sh(f"raftctl -o json units show {ADDRESSES[0]}"))
    assert (shown["ttl_ms"], shown["holder_ttl_ms"]) == (2400, 2400)
    for unit in ("raftd@node1", AGENTS.split()[0], ADDRESSES[0]):
        assert first.show(first.show(unit, "Slice"), "CPUWeight") == "1000"

    for nodes in (["node1"], ["node2", "node3"], ["node1", "node3"]):
        on(nodes, "systemctl restart raftd@{node}")
    on(three_hosts, f"systemctl reload {AGENTS}")
    wait_for_reloads(1)
    on(three_hosts, "dpkg -i /shared/next.deb")
    on(three_hosts, AFTER_UPDATE)
    wait_for_reloads(2)
    wait_for_agents(30)
    assert runs() == before
    assert "did not confirm the lock" not in first.journal("-t", "raftd-address")


@pytest.mark.long
def test_an_address_and_its_connections_survive_an_outage_of_the_whole_network(three_hosts):
    holder, client, _ = three_hosts.values()
    for host in three_hosts.values():
        host.sh("raftctl units add 192.0.2.100/24")
        host.until(f"raftctl units show 192.0.2.100 | grep -E '{host.name}: (runs|waits)'")
    holder.write("/opt/echo.py", ECHO)
    holder.sh("systemd-run python3 /opt/echo.py")
    holder.until("test -e /run/listening")
    client.write("/opt/call.py", CALL)
    client.sh("systemd-run python3 /opt/call.py")
    holder.until("test -e /run/connected")

    blackout(three_hosts, list(three_hosts), 5)
    holder.until("journalctl -t raftd-elect | grep 'resumed raftd-address'")
    client.sh("touch /run/send")
    client.until("grep -x ping /run/response")
    holder.until("raftctl events | grep 'node1 could not renew its lease in time, but kept'")
    assert "stopping" not in holder.journal("-t", "raftd-elect")
