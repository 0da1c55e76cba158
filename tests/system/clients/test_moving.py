"""A real etcd's data moves to raftd and back, and is the same after each move."""

import random
from types import SimpleNamespace

import pytest

from raftd.etcd import snapshot_file
from raftd.state_machine.kv.queries import Item
from tests.raftd.etcd.clients import Grpc, b64, revision_of, url_of, with_ports
from tests.support.daemons.cluster import Cluster
from tests.support.waiting import wait_until
from tests.system.clients import moving
from tests.system.clients.programs import SUITES, real_etcd

pytestmark = [pytest.mark.system, pytest.mark.long]
ALL = {"key": b"\0", "range_end": b"\0"}
LEASES = {1: 600, 0x694D_8A2B_7C3E_1F05: 3600, 2**63 - 1: 9_000_000_000}


def churn(client, dice, steps):
    for _ in range(steps):
        keys = [b"\xff/%03d\0" % number for number in dice.sample(range(1000), 8)]
        puts = [
            {
                "key": key,
                "value": dice.randbytes(dice.choice([0, 10, 300, 9000])),
                "lease": dice.choice([0, 0, *LEASES]),
            }
            for key in keys[1:]
        ]
        client.call("Txn", success=[{"request_put": each} for each in puts])
        revision = revision_of(client.call("DeleteRange", key=keys[0]))
        if dice.random() < 0.02:
            client.call("Compact", revision=revision)


def contents(client):
    leases = {}
    for lease in client.call("LeaseLeases")["leases"]:
        found = client.call("LeaseTimeToLive", ID=int(lease["ID"]), keys=True)
        leases[lease["ID"]] = found["grantedTTL"], sorted(found.get("keys", []))
    return client.call("Range", **ALL)["kvs"], leases


def check_goes_on(client, before):
    """Revisions only grow, and a watcher that is behind learns that it has missed something."""
    newest = max(before[0], key=lambda each: int(each["mod_revision"]))
    behind = {"key": b"big", "start_revision": int(newest["mod_revision"]) - 1}
    assert any("compact_revision" in x for x in client.stream("Watch", {"create_request": behind}))
    done = client.call("Put", key=b"big", ignore_value=True, prev_kv=True)
    assert revision_of(done) > int(newest["mod_revision"])
    assert done["prev_kv"] == before[0][0]


@pytest.mark.parametrize("version", SUITES)
def test_keys_and_leases_survive_a_move_from_etcd_and_back(tmp_path, version):
    dice = random.Random(version)
    with real_etcd(tmp_path / "old", version) as url, Grpc(url) as client:
        for lease, ttl in LEASES.items():
            client.call("LeaseGrant", ID=lease, TTL=ttl)
        client.call("Put", key=b"big", value=dice.randbytes(1_500_000))
        churn(client, dice, 200)
        before = contents(client)
        moving.etcdctl(url, "snapshot", "save", tmp_path / "etcd.db")
    assert len(before[0]) > 500

    with with_ports(Cluster(3)) as cluster:
        moving.restore(cluster, tmp_path / "etcd.db", "--keep-leases")
        follower = cluster.others(cluster.start().wait_for_leader())[0]
        for node in cluster:
            with Grpc(url_of(node)) as client:
                assert contents(client) == before
        with Grpc(url_of(follower)) as client:
            check_goes_on(client, before)
            churn(client, dice, 30)
            before = contents(client)
            last = revision_of(client.call("DeleteRange", key=b"missing"))
        moving.restore_etcd(moving.export(follower), tmp_path / "new", version=version)

    with real_etcd(tmp_path / "new", version) as url, Grpc(url) as client:
        assert contents(client) == before
        assert revision_of(client.call("Range", key=b"missing")) >= last
        check_goes_on(client, before)
        # bbolt takes the whole tree apart, and checks what is left when it is asked for the status.
        client.call(
            "Compact", revision=revision_of(client.call("DeleteRange", **ALL)), physical=True
        )
        moving.etcdctl(url, "snapshot", "save", tmp_path / "last.db")
        moving.etcdctl(url, "snapshot", "status", tmp_path / "last.db")


def test_a_restore_lists_the_users_of_etcd_and_a_kept_lease_expires(tmp_path):
    with real_etcd(tmp_path / "old") as url, Grpc(url) as client:
        for words in ("user add root:secret", "user grant-role root root", "put plain 1"):
            moving.etcdctl(url, *words.split())
        client.call("LeaseGrant", ID=5, TTL=15)
        client.call("Put", key=b"leader", lease=5)
        moving.etcdctl(url, "auth", "enable")
        moving.etcdctl(url, "--user=root:secret", "snapshot", "save", tmp_path / "etcd.db")
    with with_ports(Cluster(1)) as cluster:
        printed = moving.restore(cluster, tmp_path / "etcd.db", "--keep-leases")
        assert "2 keys and 1 lease" in printed
        assert "  root  all (password)\n" in printed
        assert "set plaintext_needs_login = true" in printed
        with Grpc(url_of(cluster.start()["node1"])) as client:
            wait_until(lambda: "kvs" not in client.call("Range", key=b"leader"), "the lease ends")
            assert [each["key"] for each in client.call("Range", **ALL)["kvs"]] == [b64(b"plain")]


def test_a_bumped_revision_counts_in_both_directions(tmp_path):
    """etcdutl adds to the revision of the last change, and leaves an empty change there."""
    with (tmp_path / "exported.db").open("w+b") as file:
        only = [Item(b"a", b"", 2, 2, 1)]
        snapshot_file.write(file, SimpleNamespace(revision=5000, items=only.copy, leases=list))
    moving.restore_etcd(file.name, tmp_path / "etcd", "--bump-revision=100", "--mark-compacted")
    with real_etcd(tmp_path / "etcd") as url:
        moving.etcdctl(url, "snapshot", "save", tmp_path / "etcd.db")
    with Cluster(1) as cluster:
        assert "1 key from etcd revision 5100" in moving.restore(cluster, tmp_path / "etcd.db")
