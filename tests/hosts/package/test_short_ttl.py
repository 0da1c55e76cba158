"""Routine work on all hosts interrupts none of ten addresses with the short default TTL."""

from __future__ import annotations

import json
from concurrent.futures import ThreadPoolExecutor

import pytest

ADDRESSES = [f"raftd-address@192.0.2.{each}-24" for each in range(100, 110)]
AGENTS = " ".join(f"raftd-elect@{each}" for each in ADDRESSES)
AFTER_UPDATE = f"""
for agent in {AGENTS}; do /usr/lib/raftd/after-update $agent.service; done
/usr/lib/raftd/after-update raftd@{{node}}.service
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
