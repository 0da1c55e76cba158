"""`setup-missing` lists exactly the workloads that a current member should have, and lacks."""

import random

import pytest
import trio

from raftctl.commands.cluster import members_setup
from raftd.api.auth import installed_jobs
from raftd.api.base.access import DAEMON
from raftd.api.diagnosis import missing_setup
from raftd.api.diagnosis.reading import Workloads
from raftd.api.kv.store import Store
from raftd.ha.cluster import set_hosts
from raftd.ha.cluster.connection import NodeConnection
from raftd.ha.jobs import drop_in, hosts
from raftd.node.diagnosis import units
from raftd.workloads import keys
from raftd.workloads.condition import Service
from raftd.workloads.host_records import Inventory, JobHost
from tests.raftd.api.findings import causes
from tests.raftd.api.leasing import CALM
from tests.raftd.node.cluster import running
from tests.support import canned
from tests.support.key_store import KeyStore

UNIT = "app.service"
JOB = "the job dump"


class Cluster(NodeConnection):
    """The store, and the workloads on the host of each member. Commands run on `store.node`."""

    def __init__(self):
        super().__init__()
        self.store = KeyStore()
        self.has = {"node1": set(), "node2": set(), "node3": set()}
        self.store.answers["GetVersion"] = lambda _: canned.version(node=self.store.node)
        self.store.answers["GetStatus"] = lambda _: {
            "status": canned.healthy() | {"members": [canned.member(name) for name in self.has]}
        }

    def do(self, call):
        return self.store.do(call)

    def reported(self):
        inventories = {
            node: Inventory(
                sets=(UNIT,) if UNIT in has else (),
                services={"dump.service": "dump"} if JOB in has else {},
            )
            for node, has in self.has.items()
        }
        workloads = Workloads({UNIT: Service([], {})}, {}, {}, None, [], {}, set(), {})._replace(
            set_keys=self.store.values(keys.SETS), job_hosts=hosts.read(self)
        )
        findings = missing_setup.findings(workloads, inventories)
        return {(f.subject, name) for f in findings for name in (UNIT, JOB) if name in f.cause}


def set_up(cluster, node, workload):
    cluster.has[node].add(workload)
    if workload == UNIT:
        cluster.store.set(keys.hosts_of(UNIT) + node, "")
    else:
        hosts.register(cluster, "dump", stale=False)


def remove(cluster, node, workload):
    cluster.has[node].discard(workload)
    if workload == UNIT:
        set_hosts.delete(cluster, UNIT, node)
    else:
        hosts.unregister(cluster, "dump.service", None, dry_run=False)


@pytest.mark.parametrize("seed", range(10))
def test_the_finding_follows_any_sequence_of_changes(seed, monkeypatch, tmp_path):
    rng = random.Random(seed)
    cluster = Cluster()
    has = cluster.has
    monkeypatch.setattr(hosts, "ROOT", tmp_path)
    monkeypatch.setattr(
        drop_in, "units_of", lambda _: ["dump.service"] * (JOB in has[cluster.store.node])
    )
    expected = set()
    for _ in range(60):
        node = cluster.store.node = rng.choice(sorted(has))
        workload = rng.choice([UNIT, JOB])
        absent = [f"node{number}" for number in range(1, 7) if f"node{number}" not in has]
        action = rng.choice(["set up", "set up", "remove", "reinstall", "leave", "join", "replace"])
        if action == "set up":
            set_up(cluster, node, workload)
            expected.add((node, workload))
        elif action == "remove" and (node, workload) in expected:
            remove(cluster, node, workload)
            expected.remove((node, workload))
            if workload == JOB and not any((member, JOB) in expected for member in has):
                expected = {pair for pair in expected if pair[1] != JOB}  # The job is retired.
        elif action == "reinstall":
            has[node].clear()
        elif action == "leave" and len(has) > 1:
            del has[node]
        elif action == "join" and absent:
            has[rng.choice(absent)] = set()
        elif action == "replace" and absent:
            new = rng.choice(absent)
            members_setup.inherit(cluster, node, new)
            expected |= {(new, name) for host, name in expected if host == node}
            del has[node]
            has[new] = set()
        lacking = {(host, name) for host, name in expected if host in has and name not in has[host]}
        assert cluster.reported() == lacking


def test_deleting_the_record_of_a_cron_job_retires_its_hosts(monkeypatch, tmp_path):
    monkeypatch.setattr(hosts, "ROOT", tmp_path)
    cluster = Cluster()
    store = cluster.store
    store.set(f"{keys.JOBS}report", "{}")
    hosts.register(cluster, "report", stale=True)
    revision = store.revision
    hosts.register(cluster, "report", stale=True)
    assert (hosts.read(cluster), store.revision) == ({"report": {"node1": JobHost()}}, revision)
    store.set(f"{keys.JOBS}report", None)
    assert hosts.read(cluster) == {}
    store.set(f"{keys.JOBS}report", "{}")
    store.node = "node2"
    hosts.register(cluster, "report", stale=True)
    assert list(store.values(keys.JOB_HOSTS)) == [f"{keys.JOB_HOSTS}report/node2"]


@pytest.mark.system
async def test_the_status_follows_the_files_of_a_host(autojump_clock, tmp_path, monkeypatch):
    root = tmp_path / "host"
    monkeypatch.setattr(units, "ROOT", root)
    agent = root / "etc/systemd/system/raftd.target.wants/raftd-elect@app.service"
    job = root / "etc/systemd/system/dump.service.d/raftd-once.conf"
    for directory in (agent.parent, job.parent, root / "run/systemd/units"):
        directory.mkdir(parents=True)
    agent.touch()
    job.write_text("ExecStopPost=-+/usr/bin/raftctl once dump --every 1d --ended")
    async with running(tmp_path, raft=CALM) as cluster:
        leader = await cluster.leader()
        host, _ = await cluster.followers()
        (root / f"run/systemd/units/invocation:raftd@{host.name}.service").symlink_to("id")
        store = Store(leader.node)
        for key in (keys.SERVICES + UNIT, keys.hosts_of(UNIT) + host.name):
            await store.put(key.encode(), b"", caller=DAEMON, timeout=5)
        with trio.fail_after(60):
            await installed_jobs.register(host.name, store)
        assert await causes(leader, "setup-missing") == ""
        agent.unlink()
        job.unlink()
        await causes(leader, "setup-missing")  # A slow examination ends after its status.
        assert f"{UNIT}, {JOB}." in await causes(leader, "setup-missing")


def test_a_host_that_registers_again_is_not_deleted_with_a_retired_job(monkeypatch, tmp_path):
    monkeypatch.setattr(hosts, "ROOT", tmp_path)
    cluster = Cluster()
    store = cluster.store
    retired_host = f"{keys.JOB_HOSTS}report/node2"
    store.set(retired_host, JobHost().encode())
    store.set(f"{keys.JOBS}report", "{}")
    store.before_transaction(lambda: store.set(retired_host, JobHost().encode()), 2)
    hosts.register(cluster, "report", stale=True)
    assert sorted(hosts.read(cluster)["report"]) == ["node1", "node2"]


def test_a_removal_through_a_lagging_node_sees_all_hosts_of_the_job(monkeypatch, tmp_path):
    monkeypatch.setattr(hosts, "ROOT", tmp_path)
    monkeypatch.setattr(drop_in, "units_of", lambda _: [])
    cluster = Cluster()
    store = cluster.store
    store.fall_behind()
    for node in ("node1", "node2"):
        store.set(f"{keys.JOB_HOSTS}dump/{node}", JobHost("dump.service").encode())
    assert hosts.unregister(cluster, "dump.service", None, dry_run=False) == {"dump": True}
    assert list(store.values(keys.JOB_HOSTS)) == [f"{keys.JOB_HOSTS}dump/node2"]


def test_a_cron_job_and_a_timer_are_missed():
    job_hosts = {
        "report": dict.fromkeys(("node1", "node2"), JobHost(is_marked=True)),
        "dump": dict.fromkeys(("node1", "node2"), JobHost("dump.service")),
    }
    workloads = Workloads({}, {}, {}, None, [], {}, set(), {})._replace(job_hosts=job_hosts)
    services = {"dump.service": "dump"}
    inventories = {
        "node1": Inventory(services=services, timed=("dump.service",), marks=("report",)),
        "node2": Inventory(services=services),
        "witness": Inventory(),
    }
    (finding,) = missing_setup.findings(workloads, inventories)
    assert (finding.subject, finding.command) == ("node2", "ssh node1 raftctl setup | sh")
    assert "an enabled timer for the job dump, the job report." in finding.cause
