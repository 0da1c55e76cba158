"""Upgrades of Debian's PostgreSQL packages, whose scripts stop and start the elected server."""

from __future__ import annotations

import pytest

from tests.hosts.package import debian
from tests.hosts.package.findings import findings_of
from tests.hosts.package.hosts import Hosts
from tests.hosts.package.services import holder, never_twice
from tests.hosts.package.units_command import units

pytestmark = pytest.mark.long

UPGRADE = "dpkg -i /var/cache/apt/archives/postgresql*.deb"
"""dpkg runs the same scripts for the installed version as for a newer one."""


@pytest.fixture
def hosts(system, shared, tmp_path):
    tree = debian.system(system.name.partition("-")[0], "postgresql", "iproute2")
    with (
        debian.installed(tree, shared / "raftd.deb") as copy,
        Hosts.boot(copy, shared, tmp_path) as hosts,
    ):
        yield hosts


def test_an_upgrade_moves_postgresql_only_from_a_holder_that_is_not_held(three_hosts):
    first, second, third = three_hosts.values()
    server = f"postgresql@{first.sh('ls /etc/postgresql')}-main"
    third.sh(f"systemctl stop postgresql {server}")
    for host in (first, second):
        host.sh("cd /etc/postgresql/*/main; echo \"listen_addresses='*'\" >conf.d/ip.conf")
        host.sh(f"systemctl restart {server}")
        units(host, "add postgresql --address 192.0.2.10/24 --check-tcp 5432 --accept local-data")

    def is_healthy_on(node):
        assert holder(three_hosts, "postgresql") == node
        third.until("pg_isready -h 192.0.2.10")
        for host in (first, second):
            assert host.sh("dpkg --audit") == ""
            assert host.show("postgresql", "UnitFileState") == "disabled"
            host.until("raftctl status --check", 90)
            assert findings_of(host) == []

    with never_twice(three_hosts, "postgresql", "raftd-address"):
        run = first.show(server, "InvocationID")
        second.sh(UPGRADE)
        is_healthy_on("node1")
        assert first.show(server, "InvocationID") == run

        move = units(first, "show postgresql")["last_move"]
        first.sh(f"raftctl units hold postgresql; {UPGRADE}")
        first.sh("raftctl units resume postgresql")
        is_healthy_on("node1")
        assert first.show(server, "InvocationID") != run
        assert units(first, "show postgresql")["last_move"] == move

        first.sh(UPGRADE)
        is_healthy_on("node2")
        units(first, "move postgresql node1")
        is_healthy_on("node1")
