"""Patroni and PostgreSQL on three hosts, with TLS and rights for one prefix.

The nodes of the store have addresses of their own, so a fault of one does not cut a database off.
"""

import json
import random
from contextlib import ExitStack, contextmanager

import pytest

from tests.raftd.etcd.authority import Authority
from tests.raftd.etcd.clients import url_of, with_ports
from tests.support.daemons.cluster import Cluster
from tests.support.waiting import wait_until
from tests.system.clients import moving
from tests.system.clients.patroni import LEADS, PATIENCE, Database
from tests.system.clients.programs import etcd_program, running
from tests.system.full_store import put_until_refused, use_small_disks
from tests.system.network import Network, require_namespaces

pytestmark = [pytest.mark.system, pytest.mark.long, pytest.mark.xdist_group("patroni")]
NODES, DATABASES = ("node1", "node2", "node3"), ("db1", "db2", "db3")
TIMING = {"ttl": 30, "retry_timeout": 10, "loop_wait": 2}
"""Patroni's defaults, but it calls five times as often, so that each fault meets a call."""
FAULTS = ["kill", "freeze", "cut from all"] * 8 + ["cut from peers"] * 6


class Site:
    """Nothing runs yet. `stack` ends what is started."""

    def __init__(self, stack):
        self._stack = stack
        self.network = network = stack.enter_context(Network(NODES + DATABASES))
        hosts = {name: network.addresses[name] for name in NODES}
        peers = {name: f"tcp://{host}:7001" for name, host in hosts.items()}
        self.cluster = stack.enter_context(Cluster(3, addresses=peers, log="info"))
        authority = Authority(self.cluster.directory, hosts.values())
        self._tls = authority.settings()
        for node in self.cluster:
            node.settings["etcd"] = self._tls | {"listen": f"https://{hosts[node.name]}:2379"}
            node.wrapper = network.wrapper(node.name)
        cert, key = authority.issue("patroni")
        self._client = {"cacert": authority.file, "cert": cert, "key": key}
        self._hosts = [f"{host}:2379" for host in hosts.values()]

    def start_raftd(self):
        self.cluster.start()
        moving.raftctl(self.cluster["node1"], "clients", "add", "patroni", "--write", "/service/")

    def start_databases(self, timing):
        """Returns them, the primary first."""
        etcd3, started = {"protocol": "https", "hosts": self._hosts, **self._client}, []
        for name in DATABASES:
            database = Database(name, self.cluster.directory, self.network, etcd3, timing)
            started.append(self._stack.enter_context(database.started()))
            started[0].wait_for_log(LEADS)
        for replica in started[1:]:
            replica.wait_for_log("following a leader")
        assert started[0].sql("CREATE TABLE notes (note text)")
        return started

    @contextmanager
    def etcd(self, label, snapshot=None):
        """Three members, with the addresses and the certificate of raftd's nodes."""
        peers = {name: f"http://{self.network.addresses[name]}:2380" for name in NODES}
        with ExitStack() as members:
            for node in self.cluster:
                url, peer, directory = url_of(node), peers[node.name], node.directory / label
                own = [f"--name={node.name}", f"--initial-advertise-peer-urls={peer}"]
                own += [f"--initial-cluster={','.join(map('='.join, peers.items()))}"]
                own += [f"--initial-cluster-token={label}"]
                if snapshot:
                    moving.restore_etcd(snapshot, directory, *own)
                own += [
                    f"--data-dir={directory}",
                    f"--listen-peer-urls={peer}",
                    "--log-level=error",
                ]
                own += [f"--listen-client-urls={url}", f"--advertise-client-urls={url}"]
                own += ["--client-cert-auth", f"--trusted-ca-file={self._tls['ca_file']}"]
                own += [f"--{each}-file={self._tls[f'{each}_file']}" for each in ("cert", "key")]
                members.enter_context(
                    running(*node.wrapper, "env", "-i", etcd_program("etcd"), *own)
                )
            self.etcdctl("get", "anything")
            yield

    def etcdctl(self, *words):
        node, files = self.cluster["node1"], (f"--{k}={v}" for k, v in self._client.items())
        return moving.etcdctl(url_of(node), *files, *words, wrapper=node.wrapper)

    def lock(self):
        """Its revisions and its lease change if the primary has to take it again."""
        return json.loads(self.etcdctl("get", "/service/main/leader", "-wjson"))["kvs"]

    def cut_clients_off(self):
        for node in NODES:
            for database in DATABASES:
                self.network.cut(database, node)

    @contextmanager
    def fault(self, kind, node):
        if kind == "kill":
            node.kill()
        elif kind == "freeze":
            node.pause()
        elif kind == "cut from all":
            self.network.isolate(node.name)
        else:
            for other in self.cluster.others(node):
                self.network.cut(node.name, other.name)
                self.network.cut(other.name, node.name)
        yield
        self.network.heal()
        if node.is_paused:
            node.resume()
        self.cluster.start()


def check_replicates(note, primary, *replicas):
    wait_until(lambda: primary.sql(f"INSERT INTO notes VALUES ('{note}')"), "the primary writes")
    wait_until(
        lambda: all(note in (each.sql("TABLE notes") or "") for each in replicas),
        f"the replicas have {note!r}",
        PATIENCE,
    )


@pytest.mark.long
def test_the_primary_leaves_a_member_that_is_removed_while_it_runs():
    require_namespaces()
    with ExitStack() as stack:
        site = Site(stack)
        site.start_raftd()
        primary, *_ = site.start_databases(TIMING)
        address = wait_until(primary.store_address, "Patroni is connected")
        (used,) = (each for each in site.cluster if site.network.addresses[each.name] == address)
        moving.raftctl(site.cluster.others(used)[0], "members", "remove", used.name, "--force")
        primary.stays_primary(rounds=5)


def test_faults_of_the_leader_demote_nobody_and_a_dead_primary_is_replaced():
    require_namespaces()
    with ExitStack() as stack:
        site = Site(stack)
        site.start_raftd()
        primary, *replicas = site.start_databases(TIMING)
        lock, names = site.lock(), {host: name for name, host in site.network.addresses.items()}
        for number, kind in enumerate(random.Random(1).sample(FAULTS, len(FAULTS))):
            used = site.cluster[names[wait_until(primary.store_address, "Patroni is connected")]]
            leader = used if number % 2 else site.cluster.others(used)[0]
            if site.cluster.wait_for_leader() is not leader:
                site.cluster.wait_until_writable(leader)  # it may just have been cut off
                moving.raftctl(leader, "leader", "transfer", leader.name)
            print(f"fault {number}: {kind}, {leader.name}; the primary uses {used.name}")
            with site.fault(kind, leader):
                primary.stays_primary()
            assert primary.sql("INSERT INTO notes VALUES ('fault')")
        assert site.lock() == lock
        assert not any("promot" in each.log for each in replicas)
        check_replicates("before", primary, *replicas)

        site.cluster.wait_for_leader().kill()
        site.network.isolate(primary.name)
        primary.process.kill()
        (heir,) = wait_until(lambda: [x for x in replicas if LEADS in x.log], "one leads", PATIENCE)
        check_replicates("after", heir, *replicas)
        assert heir.sql("SELECT count(*) FROM notes WHERE note = 'fault'") == str(len(FAULTS))


def test_patroni_moves_from_etcd_and_back_without_a_demotion(tmp_path):
    """During the move to raftd, Patroni is not even paused."""
    require_namespaces()
    with ExitStack() as stack:
        site = Site(stack)
        with site.etcd("old"):
            primary, *replicas = site.start_databases(TIMING | {"ttl": 300, "retry_timeout": 120})
            lock = site.lock()
            site.cut_clients_off()
            site.etcdctl("snapshot", "save", tmp_path / "etcd.db")
        moving.restore(site.cluster, tmp_path / "etcd.db", "--keep-leases")
        site.start_raftd()
        site.network.heal()
        primary.stays_primary()
        assert site.lock() == lock
        check_replicates("with raftd", primary, *replicas)

        primary.patronictl("pause")
        for database in (primary, *replicas):
            database.wait_for_log("PAUSE: no action")
        site.cut_clients_off()
        snapshot = moving.export(site.cluster["node1"])
        site.cluster.kill_all()
        with site.etcd("new", snapshot):
            site.network.heal()
            primary.stays_primary()
            assert "Success" in primary.patronictl("resume", "--wait")
            primary.stays_primary()
            assert site.lock() == lock
            check_replicates("with etcd again", primary, *replicas)


def test_patroni_keeps_its_primary_and_fails_over_while_puts_are_refused():
    require_namespaces()
    with ExitStack() as stack:
        site = Site(stack)
        use_small_disks(site.cluster)
        site.start_raftd()
        primary, *replicas = site.start_databases(TIMING)
        lock, node = site.lock(), site.cluster["node1"]
        put_until_refused(node)
        for number in range(4):  # longer than the TTL, while Patroni has new positions to publish
            check_replicates(f"full {number}", primary, *replicas)
            primary.stays_primary(rounds=5)
        assert site.lock() == lock

        site.network.isolate(primary.name)
        primary.process.kill()
        (heir,) = wait_until(lambda: [x for x in replicas if LEADS in x.log], "one leads", PATIENCE)
        check_replicates("after", heir, *replicas)
        assert "store-full" in {finding["code"] for finding in node.status()["findings"]}


def test_patroni_in_synchronous_mode_promotes_its_standby_while_puts_are_refused():
    require_namespaces()
    with ExitStack() as stack:
        site = Site(stack)
        use_small_disks(site.cluster)
        site.start_raftd()
        primary, *replicas = site.start_databases(TIMING | {"synchronous_mode": True})
        node = site.cluster["node1"]
        primary.wait_for_log("Synchronous standby status assigned")
        put_until_refused(node)
        check_replicates("full", primary, *replicas)

        site.network.isolate(primary.name)
        primary.process.kill()

        def promoted():
            return [each for each in replicas if each.sql("SELECT pg_is_in_recovery()") == "f"]

        (heir,) = wait_until(promoted, "a standby is promoted", PATIENCE)
        heir.wait_for_log("Synchronous standby status assigned")
        check_replicates("after", heir, *replicas)
        assert "store-full" in {finding["code"] for finding in node.status()["findings"]}


def test_patroni_logs_that_it_needs_the_etcd3_section():
    require_namespaces()
    with Network(["db1"]) as network, with_ports(Cluster(1)) as cluster:
        (node,) = cluster
        node.wrapper = network.wrapper("db1")
        cluster.start()
        store = {"url": url_of(node)}
        with Database("db1", cluster.directory, network, store, TIMING, "etcd").started() as old:
            old.wait_for_log("rename the section etcd to etcd3")
