"""The commands of docs/store/patroni.md make a database that survives a host.
Those of docs/install/recipes.md give its primary an address."""

import re
import time
from contextlib import ExitStack

import pytest

from tests.hosts.package import debian
from tests.hosts.package.hosts import ADDRESSES, Hosts, set_address
from tests.hosts.package.machine import Machine
from tests.hosts.package.pages import DOCS, follow, recipe, subsection_of

pytestmark = pytest.mark.long

PAGE = (DOCS / "store/patroni.md").read_text()
PATIENCE = 240


@pytest.fixture
def hosts(system, shared, tmp_path):
    packages = ("patroni", "postgresql", "python3-etcd", "curl")
    tree = debian.system(system.name.partition("-")[0], *packages)
    with Hosts.boot(tree, shared, tmp_path) as hosts:
        for host in hosts.values():
            host.sh("cp /shared/raftd.deb /root/raftd_0.deb")
        follow(PAGE, hosts, "PASSWORD=secret")
        yield hosts


def has(host, count):
    query = "runuser -u postgres -- psql -Atc 'SELECT count(*) FROM notes'"
    host.until(f"{query} | grep -x {count}", PATIENCE)


def test_a_database_that_is_set_up_by_the_manual_survives_its_primary(hosts):
    psql = f"PGPASSWORD=secret {re.search(r'(psql .*)', PAGE)[1]} -Atc"
    hosts["node1"].until(f"{psql} 'CREATE TABLE notes AS SELECT 1'", PATIENCE)
    for host in hosts.values():
        has(host, 1)
    primary = hosts["node1"].sh("raftctl kv get /service/main/leader")
    hosts.power_off(primary)
    other = next(hosts[node] for node in hosts if node != primary)
    other.until(f"{psql} 'INSERT INTO notes VALUES (2)'", PATIENCE)
    hosts.power_on(primary)
    has(hosts[primary], 2)


def test_the_primary_is_dumped_and_a_lagging_replica_is_not_healthy(hosts):
    check, psql = "/etc/raftd/healthy.d/patroni", "runuser -u postgres -- psql -Atc"
    for host in hosts.values():
        host.until(check, PATIENCE)
    primary = hosts[hosts["node1"].sh("raftctl kv get /service/main/leader")]
    replicas = [host for host in hosts.values() if host is not primary]
    primary.sh(f"{psql} 'CREATE TABLE notes AS SELECT 1'")

    follow(subsection_of(DOCS / "ha/jobs.md", "Dump the database on Patroni"), hosts)
    for host in (*replicas, primary):
        host.sh("systemctl start pg-dump")
    assert primary.sh("raftctl jobs pg-dump -o json | wc -l") == "1"
    assert "notes" in primary.sh("cat /var/backups/postgresql/all.sql")

    # Patroni would undo pg_wal_replay_pause().
    query = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'startup'"
    replayer = replicas[0].sh(f'{psql} "{query}"')
    replicas[0].sh(f"kill -STOP {replayer}")
    primary.sh(f"{psql} 'INSERT INTO notes SELECT generate_series(1, 500000)'")
    replicas[0].until(f"! {check}", PATIENCE)
    replicas[0].sh(f"kill -CONT {replayer}")
    replicas[0].until(check, PATIENCE)


def test_the_primary_outlives_all_original_nodes(hosts, installed, shared, tmp_path):
    """Follows both procedures of docs/operations/members.md."""
    primary = hosts[hosts["node1"].until("raftctl kv get /service/main/leader", PATIENCE)]
    psql = "runuser -u postgres -- psql -Atc"
    primary.until(f"{psql} 'CREATE TABLE notes AS SELECT 1'", PATIENCE)
    started = primary.sh(f"{psql} 'SELECT pg_postmaster_start_time()'")
    dead, working = (node for node in hosts if node != primary.name)

    def join(command, node, address):
        host = Machine(installed, shared, tmp_path / node, network=hosts.network, name=node)
        set_address(stack.enter_context(host), address)
        host.write(f"/etc/raftd/{node}.toml", f'[etcd]\nlisten = "https://{address}:2379"\n')
        said = primary.sh(f"raftctl --timeout 60 members {command} {node} {address} 2>&1")
        assert "CA bundle" in said
        joined = host.run("raftd", "join", text=re.search(r"raftd1_\S+", said)[0])
        assert "etcd port" not in joined.stdout
        primary.until("raftctl status | grep 'any one node'")
        return host

    with ExitStack() as stack:
        hosts.power_off(dead)
        primary.until(f"raftctl members remove {dead}")
        join("add", "node4", ADDRESSES[dead])
        hosts[working].until("raftctl drain --strict")
        last = join(f"replace {working}", "node5", "192.0.2.5")
        primary.until(f"! raftctl members | grep {working}")
        hosts.power_off(working)
        primary.sh(f"sed -i s/{ADDRESSES[working]}:/192.0.2.5:/ /etc/patroni/config.yml")
        time.sleep(300)  # Patroni discovers the new address
        assert "bundle" not in primary.run("raftctl", "doctor", check=False).stdout
        primary.run("systemctl", "stop", f"raftd@{primary.name}")
        for _ in range(45):  # longer than the lock's TTL
            primary.sh(f"{psql} 'INSERT INTO notes VALUES (2)' && sleep 1")
        assert last.until("raftctl kv get /service/main/leader") == primary.name
        assert primary.sh(f"{psql} 'SELECT pg_postmaster_start_time()'") == started


def test_an_address_follows_the_primary(hosts):
    psql = "PGPASSWORD=secret psql 'host=192.0.2.10 user=postgres connect_timeout=2' -Atc"
    patronictl = "patronictl -c /etc/patroni/config.yml"

    def primary(host):
        """Wait until a write through the address succeeds."""
        host.until(f"{psql} 'CREATE TEMPORARY TABLE t (n int)'", PATIENCE)
        return host.sh("raftctl kv get /service/main/leader")

    def wait_for_replicas():
        for node, host in hosts.items():
            url = f"http://{ADDRESSES[node]}:8008/read-only"
            ask = f"import urllib.request as r; r.urlopen('{url}')"
            host.until(f'python3 -Sc "{ask}"', PATIENCE)

    wait_for_replicas()
    first = hosts["node1"].sh("raftctl kv get /service/main/leader")
    follow(recipe("An address that follows Patroni"), hosts)
    assert primary(hosts["node1"]) == first
    second, third = (node for node in hosts if node != first)
    wait_for_replicas()
    switch = f"{patronictl} switchover --force --candidate {second} | grep Successfully"
    hosts[first].until(f"{switch} || raftctl kv get /service/main/leader | grep {second}", PATIENCE)
    assert primary(hosts[third]) == second
    hosts[third].until("raftctl status --check")
    wait_for_replicas()
    hosts.power_off(second)
    assert primary(hosts[third]) != second
