"""etcdctl 3.4 and 3.5, connected to a follower."""

import json
import os
import select
import subprocess
import sys

import pytest

from tests.raftd.etcd.authority import Authority
from tests.raftd.etcd.clients import raftctl, url_of, with_ports
from tests.support.daemons.cluster import Cluster
from tests.support.waiting import wait_until
from tests.system.clients import moving
from tests.system.clients.programs import SUITES, etcd_program, real_etcd, running
from tests.system.full_store import put_until_refused, use_small_disks

pytestmark = [pytest.mark.system, pytest.mark.xdist_group("etcdctl")]
PIPES = {
    "stdin": subprocess.PIPE,
    "stdout": subprocess.PIPE,
    "stderr": subprocess.PIPE,
    "text": True,
}


class Etcdctl:
    def __init__(self, version, node, *options):
        self.node = node
        self._command = [etcd_program("etcdctl", version), f"--endpoints={url_of(node)}", *options]
        self._command += ["--dial-timeout=30s", "--command-timeout=30s"]

    def start(self, words):
        return running(*self._command, *words.split(), env={"PATH": os.environ["PATH"]}, **PIPES)

    def __call__(self, words, given="", *, fails=False):
        with self.start(words) as process:
            output, errors = process.communicate(given, 60)
        assert bool(process.returncode) == fails, errors
        return errors if fails else output

    def queue(self, name, length):
        """Wait until so many keys are under NAME/. Returns them, the oldest first."""

        def keys():
            found = self(f"get --prefix {name}/ --keys-only --sort-by=CREATE").split()
            return found if len(found) == length else None

        return wait_until(keys, f"{length} want {name}")


@pytest.fixture(params=SUITES)
def etcdctl(request, cluster):
    made = Etcdctl(request.param, cluster.others(cluster.wait_for_leader())[0])
    made("del --from-key !")
    return made


def test_a_full_store_refuses_puts_with_etcds_error():
    with with_ports(Cluster(3)) as cluster:
        use_small_disks(cluster)
        leader = cluster.start().wait_for_leader()
        put_until_refused(leader)
        error = "Error: etcdserver: mvcc: database space exceeded\n"
        for version, node in zip(SUITES, (leader, cluster.others(leader)[0]), strict=False):
            etcdctl = Etcdctl(version, node)
            assert error in etcdctl("put a 1", fails=True)
            assert error in etcdctl("txn", "\nput a 1\n\n\n", fails=True)
            assert "locked" in etcdctl("lock name echo locked")
        assert etcdctl("get junk/0 --keys-only").split() == ["junk/0"]
        assert int(etcdctl("del --prefix junk/")) > 50


def test_keys_transactions_watches_and_compaction_work(etcdctl):
    first = json.loads(etcdctl("put a 1 -w json"))["header"]["revision"]
    assert etcdctl("put a 2 --prev-kv --user=name:password") == "OK\na\n1\n"
    assert etcdctl("txn", 'value("a") = "2"\n\nput b 3\n\nput b 4\n\n') == "SUCCESS\n\nOK\n"
    assert etcdctl("get --from-key a --order=DESCEND").split() == ["b", "3", "a", "2"]
    assert etcdctl(f"get a --rev={first}") == "a\n1\n"
    with etcdctl.start(f"watch a --rev={first + 1}") as watch:
        assert etcdctl("del a c") == "2\n"
        assert "".join(watch.stdout.readline() for _ in range(5)) == "PUT\na\n2\nDELETE\na\n"
    etcdctl(f"compaction {first + 1}")
    for verb in ("get", "watch"):
        assert "has been compacted" in etcdctl(f"{verb} a --rev={first}", fails=True)


def test_a_lease_is_granted_renewed_listed_and_revoked(etcdctl):
    lease = etcdctl("lease grant 600").split()[1]
    etcdctl(f"put a 1 --lease={lease}")
    assert "TTL(600)" in etcdctl(f"lease keep-alive --once {lease}")
    assert "attached keys([a])" in etcdctl(f"lease timetolive --keys {lease}")
    assert lease in etcdctl("lease list")
    etcdctl(f"lease revoke {lease}")
    assert etcdctl("get a") == ""
    assert "already expired" in etcdctl(f"lease timetolive {lease}")


def test_the_member_endpoint_alarm_and_defrag_commands_work(etcdctl, cluster):
    rows = [line.split(", ") for line in etcdctl("member list").splitlines()]
    assert {row[2]: row[4] for row in rows} == {node.name: url_of(node) for node in cluster}
    rows = [line.split(", ") for line in etcdctl("endpoint status --cluster").splitlines()]
    assert sorted(row[4] for row in rows) == ["false", "false", "true"]
    health = json.loads(etcdctl("endpoint health --cluster -w json"))
    assert [each["health"] for each in health] == [True] * 3
    assert etcdctl("alarm list") == etcdctl("alarm disarm") == ""
    assert "Finished" in etcdctl("defrag")


def test_a_snapshot_restores_in_etcd_and_in_raftd(etcdctl, tmp_path):
    lease = etcdctl("lease grant 600").split()[1]
    etcdctl(f"put leased 1 --lease={lease}")
    etcdctl("put large", "x" * 1_000_000)
    expected = json.loads(etcdctl("get --from-key ! -w json"))["kvs"]
    etcdctl(f"snapshot save {tmp_path}/db")
    moving.restore_etcd(tmp_path / "db", tmp_path / "etcd")
    with real_etcd(tmp_path / "etcd") as url, with_ports(Cluster(1)) as new:
        moving.restore(new, tmp_path / "db", "--keep-leases")
        for each in (url, url_of(new.start()["node1"])):
            found = moving.etcdctl(each, "get", "--from-key", "!", "-w", "json")
            assert json.loads(found)["kvs"] == expected
            assert "TTL(600s)" in moving.etcdctl(each, "lease", "timetolive", lease)


def test_unsupported_commands_refer_to_their_raftctl_equivalent(etcdctl):
    assert "raftctl members remove" in etcdctl("member remove 1", fails=True)
    assert "raftctl clients" in etcdctl("user list", fails=True)


def test_the_locks_of_etcdctl_and_raftctl_exclude_each_other(etcdctl):
    lock = [sys.executable, "-m", "raftctl", "--socket", etcdctl.node.socket, "lock", "job"]
    with running(*lock, "--", "cat", **PIPES) as holder:
        etcdctl.queue("job", 1)
        with etcdctl.start("lock job") as waiter:
            key = etcdctl.queue("job", 2)[1]
            assert not select.select([waiter.stdout], [], [], 0.3)[0]
            holder.stdin.close()
            assert waiter.stdout.readline().strip() == key
            attempt = [*lock, "--wait=0", "--", "echo", "ran"]
            assert subprocess.run(attempt, check=False, **PIPES).stdout == ""
            waiter.terminate()
            waiter.wait()
            assert subprocess.run(attempt, check=False, **PIPES).stdout == "ran\n"


def test_a_waiter_whose_lease_is_revoked_does_not_run_its_command(etcdctl):
    with etcdctl.start("lock job") as holder:
        holder.stdout.readline()
        with etcdctl.start("lock job echo ran") as waiter:
            etcdctl(f"lease revoke {etcdctl.queue('job', 2)[1].removeprefix('job/')}")
            holder.terminate()
            output, errors = waiter.communicate()
    assert output == ""
    assert "requested lease not found" in errors


def test_an_observer_of_an_election_sees_each_winner(etcdctl):
    with etcdctl.start("elect chief one") as one, etcdctl.start("elect -l chief") as observer:
        assert [observer.stdout.readline() for _ in range(2)][1] == "one\n"
        one.stdout.readline()
        with etcdctl.start("elect chief two"):
            one.terminate()
            assert [observer.stdout.readline() for _ in range(2)][1] == "two\n"


@pytest.mark.parametrize("version", SUITES)
def test_a_client_certificate_gives_access_once_the_client_is_added(version, tmp_path):
    authority = Authority(tmp_path)
    certificate, key = authority.issue("app")
    with Cluster(1, etcd=authority.settings()) as alone:
        options = f"--cacert={authority.file}", f"--cert={certificate}", f"--key={key}"
        etcdctl = Etcdctl(version, alone.start()["node1"], *options)
        assert "permission denied" in etcdctl("get a", fails=True)
        raftctl(etcdctl.node, "clients add app --all")
        etcdctl("put a", "x" * 1_000_000)
        assert etcdctl("get a") == f"a\n{'x' * 1_000_000}\n"
