"""The commands of docs/store/patroni.md make a database that survives a host.
Those of docs/install/recipes.md give its primary an address, with and without haproxy."""

import re
import time
from contextlib import ExitStack

import pytest

from tests.hosts.package import debian
from tests.hosts.package.elected import moves_from
from tests.hosts.package.hosts import ADDRESSES, Hosts, set_address
from tests.hosts.package.machine import Machine
from tests.hosts.package.pages import DOCS, follow, recipe, subsection_of

pytestmark = pytest.mark.long

PAGE = (DOCS / "store/patroni.md").read_text()
PATIENCE = 240
PROXIED = "PGPASSWORD=secret psql 'host=192.0.2.10 port=5000 user=postgres connect_timeout=2' -qAt"
QUERIES_AFTER_RESTARTS = f"""
PATH=$(echo /usr/lib/postgresql/*/bin):$PATH  # Debian's wrapper for psql starts too slowly.
for _ in 1 2 3; do
    systemctl restart haproxy
    for _ in $(seq 20); do {PROXIED} -c 'SELECT pg_is_in_recovery()' || sleep 0.1; done
    sleep 3
done
"""


@pytest.fixture
def hosts(system, shared, tmp_path):
    packages = ("patroni", "postgresql", "python3-etcd", "curl", "haproxy")
    tree = debian.system(system.name.partition("-")[0], *packages)
    with Hosts.boot(tree, shared, tmp_path) as hosts:
        for host in hosts.values():
            host.sh("cp /shared/raftd.deb /root/raftd_0.deb")
        follow(PAGE, hosts, "PASSWORD=secret API_PASSWORD=other")
        yield hosts


def has(host, count):
    query = "runuser -u postgres -- psql -Atc 'SELECT count(*) FROM notes'"
    host.until(f"{query} | grep -x {count}", PATIENCE)


def test_a_database_that_is_set_up_by_the_manual_survives_its_primary(hosts):
    psql = f"PGPASSWORD=secret {re.search(r'(psql .*)', PAGE)[1]} -Atc"
    hosts["node1"].until(f"{psql} 'CREATE TABLE notes AS SELECT 1'", PATIENCE)
    for host in hosts.values():
        has(host, 1)
    primary = leader(hosts["node1"])
    other = hosts[synchronous_standby(hosts)]
    assert "Sync Standby" in other.sh("patronictl -c /etc/patroni/config.yml list")
    other.sh(f"{psql} 'INSERT INTO notes VALUES (2)'")
    hosts.power_off(primary)
    other.until(f"{psql} 'INSERT INTO notes VALUES (3)'", PATIENCE)
    hosts.power_on(primary)
    has(hosts[primary], 3)

    wait_for_replicas(hosts)
    hosts.power_off(synchronous_standby(hosts))
    other.until(f"{psql} 'INSERT INTO notes VALUES (4)'", PATIENCE)
    assert leader(other) == other.name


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


def wait_for_replicas(hosts):
    for node, host in hosts.items():
        host.until(f"curl --silent --fail http://{ADDRESSES[node]}:8008/read-only", PATIENCE)


def leader(host):
    return host.sh("raftctl kv get /service/main/leader")


def synchronous_standby(hosts):
    """Wait until a replica could take over, and return its name."""
    probes = (
        f"curl -sf -o /dev/null http://{address}:8008/synchronous && echo {node}"
        for node, address in ADDRESSES.items()
    )
    return hosts["node1"].until(" || ".join(f"({probe})" for probe in probes), PATIENCE)


def switch_over(hosts, node):
    wait_for_replicas(hosts)
    switch = f"patronictl -c /etc/patroni/config.yml switchover --force --candidate {node}"
    has_switched = f"raftctl kv get /service/main/leader | grep {node}"
    hosts[node].until(f"{switch} | grep Successfully || {has_switched}", PATIENCE)


def test_an_address_follows_the_primary(hosts):
    psql = "PGPASSWORD=secret psql 'host=192.0.2.10 user=postgres connect_timeout=2' -Atc"

    def primary(host):
        """Wait until a write through the address succeeds."""
        host.until(f"{psql} 'CREATE TEMPORARY TABLE t (n int)'", PATIENCE)
        return leader(host)

    wait_for_replicas(hosts)
    first = leader(hosts["node1"])
    follow(recipe("An address that follows Patroni"), hosts)
    assert len({host.sh("cat /etc/raftd/units/*") for host in hosts.values()}) == 1
    assert primary(hosts["node1"]) == first
    second = synchronous_standby(hosts)
    (third,) = hosts.keys() - {first, second}
    switch_over(hosts, second)
    assert primary(hosts[third]) == second
    hosts[third].until("raftctl status --check")
    wait_for_replicas(hosts)
    synchronous_standby(hosts)
    hosts.power_off(second)
    assert primary(hosts[third]) != second


def written_through_haproxy(client):
    """Wait until a write succeeds, and return the node that has accepted it."""
    write = "CREATE TEMPORARY TABLE t AS SELECT inet_server_addr(); TABLE t"
    address = client.until(f"{PROXIED} -c '{write}'", PATIENCE)
    (node,) = (node for node in ADDRESSES if ADDRESSES[node] == address)
    return node


def test_haproxy_forwards_to_the_primary_after_a_switchover_and_a_power_cut(hosts):
    wait_for_replicas(hosts)
    follow(recipe("haproxy with a virtual IP"), hosts)
    assert len({host.sh("cat /etc/raftd/units/*") for host in hosts.values()}) == 1
    first = leader(hosts["node1"])
    second = synchronous_standby(hosts)
    (third,) = hosts.keys() - {first, second}
    client = hosts[third]
    assert written_through_haproxy(client) == first
    client.until("raftctl units show haproxy | grep 'preflight passes.*preflight passes'")
    assert "WARNING" not in client.sh("haproxy -c -f /etc/haproxy/haproxy.cfg 2>&1")

    # Debian's default configuration closes a connection after 50 seconds of silence.
    assert client.sh(f"(echo 'SELECT 1;'; sleep 55; echo 'SELECT 2;') | {PROXIED}") == "1\n2"

    client.until(f"raftctl units move haproxy {second}")
    assert written_through_haproxy(client) == first
    # A haproxy that has just started does not know yet which servers are replicas.
    assert set(hosts[second].sh(QUERIES_AFTER_RESTARTS).split()) == {"f"}

    started = hosts[second].show("haproxy", "InvocationID")
    switch_over(hosts, second)
    assert written_through_haproxy(client) == second
    wait_for_replicas(hosts)
    client.until("raftctl status --check")
    assert hosts[second].show("haproxy", "InvocationID") == started
    assert "health/" not in hosts[second].journal("-t", "haproxy"), "each probe is logged"

    synchronous_standby(hosts)
    hosts.power_off(second)
    holder = hosts[moves_from(second, client)]
    started = holder.show("haproxy", "InvocationID")
    assert written_through_haproxy(client) == leader(client) != second
    assert holder.show("haproxy", "InvocationID") == started, "it restarted without a primary"
