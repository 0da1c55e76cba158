"""Three hosts form a cluster. Then one host is partitioned, loses power, or reboots."""

from __future__ import annotations

import pytest

from tests.hosts.package.hosts import Hosts
from tests.support.waiting import wait_until


@pytest.mark.parametrize("security", ["--trust-network", "--tls"])
def test_three_hosts_form_a_cluster_which_survives_the_loss_of_one(
    hosts: Hosts, security: str
) -> None:
    if security == "--tls":
        hosts.distribute_certificates()
    hosts.form_cluster(security)
    hosts["node1"].until("raftctl kv put from node1")
    assert hosts["node3"].until("raftctl kv get from") == "node1"
    first = hosts.leader()
    others = sorted(set(hosts) - {first})

    hosts.cut(first)
    hosts[others[0]].until("raftctl kv put without the-first")
    assert hosts[others[1]].until("raftctl kv get without") == "the-first"
    hosts[first].until(
        f"journalctl -u raftd@{first} MESSAGE_ID=feb695d25cd04e9ba0388102a520a211 | grep -q quorum"
    )

    def refuses() -> bool:
        alone = hosts[first].run("raftctl", "--timeout", "1", "kv", "put", "a", "b", check=False)
        assert alone.returncode in {4, 9}, alone.stderr  # 9 if the refusal comes late
        return alone.returncode == 4

    wait_until(refuses, f"{first} refuses a write")
    shown = hosts[first].properties(f"raftd@{first}", "ActiveState", "NRestarts")
    assert shown == {"ActiveState": "active", "NRestarts": "0"}, "to be cut off is no failure"

    hosts.heal(first)
    assert hosts[first].until("raftctl kv get without") == "the-first"


def test_a_host_keeps_its_disk_and_joins_again_after_a_power_cut_and_a_reboot(
    three_hosts: Hosts,
) -> None:
    first = three_hosts.leader()
    machine = three_hosts[first]
    machine.until("raftctl kv put kept 1")
    three_hosts.power_off(first)
    (other, _) = set(three_hosts) - {first}
    three_hosts[other].until("raftctl kv put without the-first")
    three_hosts.power_on(first)
    assert machine.until("raftctl kv get without") == "the-first"
    machine.run("systemctl", "reboot", check=False)  # the shutdown may end it
    machine.wait_for_reboot()
    assert machine.until("raftctl kv get kept") == "1"
    assert machine.sh("ls /etc/raftd/*.toml") == f"/etc/raftd/{first}.toml"
