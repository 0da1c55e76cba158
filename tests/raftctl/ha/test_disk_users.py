"""`raftctl disks separate`, and the other code that writes or deletes the users of a disk."""

import json
from types import SimpleNamespace

import pytest

from raftctl.parsing.completion import _disk_users
from raftd.ha.base.failure import Failure
from raftd.ha.cluster.connection import NodeConnection
from raftd.ha.disk import copy as copies
from raftd.ha.disk import separating, users
from raftd.ha.disk.clock import Clock
from raftd.ha.disk.store import Store
from raftd.ha.local import files
from raftd.ha.provision import conflicts
from raftd.ha.systemd.unit_set import SetUnit
from raftd.workloads import agents, disks, keys
from raftd.workloads.agents import Report
from tests.raftctl.ha.units_cluster import Cluster
from tests.raftd.ha.disk_host import KEY, RECORD
from tests.raftd.ha.unit_graph import APP, graph
from tests.support.fake_daemon import Error

DISK, ENTRY = disks.unit_of("shop"), f"{keys.disks_of(APP)}shop"
SEPARATE = ("disks", "separate", "shop", "app", "--yes")


@pytest.fixture(autouse=True)
def cluster(daemon, tmp_path, monkeypatch):
    monkeypatch.setattr(files, "TOP", str(tmp_path))
    for name in ("RUN", "SAVED"):
        monkeypatch.setattr(copies, name, str(tmp_path))
    monkeypatch.setattr("raftctl.commands.ha.disks.os", SimpleNamespace(geteuid=lambda: 0))
    cluster = Cluster(daemon)
    cluster.units = {APP: [("node1", "waits")]}
    cluster.keys = {KEY: disks.encode(RECORD), ENTRY: "at start", f"{ENTRY}2": "at start"}
    report(cluster, Report(units=(APP,)))
    return cluster


@pytest.fixture
def store():
    yield Store(connection := NodeConnection(), "shop", Clock())
    connection.close()


def report(cluster, value):
    lease = cluster.locks({})["claims"][-1]["lease"]
    cluster.keys[keys.report_of(APP, lease)] = agents.encode(value)


def test_separate_deletes_only_the_entry_after_a_confirmation(raftctl, cluster):
    before = set(cluster.keys)
    assert raftctl(*SEPARATE[:-1]).code == 6
    done = raftctl(*SEPARATE, "-o", "json")
    assert (json.loads(done.text)["disk"], before - set(cluster.keys)) == ("shop", {ENTRY})
    assert "node2 has no running agent" in done.err
    assert raftctl(*SEPARATE).code == 5


@pytest.mark.parametrize(
    "value", [Report(), Report(units=(APP, DISK)), Report(units=(APP,), disks=("shop",))]
)
def test_separate_checks_the_agents_again_after_the_confirmation(cluster, store, value):
    with pytest.raises(Failure, match="on node1"):
        separating.separate(store, APP, lambda _: report(cluster, value))
    assert ENTRY in cluster.keys


@pytest.mark.parametrize(
    "fault, code", [("lock", 6), ("race", 6), ("node", 3), ("quorum", 4), ("user", 7)]
)
def test_separate_keeps_the_entry_if_it_is_in_use_or_the_command_fails(
    raftctl, cluster, daemon, monkeypatch, fault, code
):
    if fault == "lock":
        cluster.keys[keys.place_of(DISK, 1)] = f"is part of {APP}"
    elif fault == "race":
        daemon.answers["Txn"] = {"succeeded": False, "revision": 42, "failed": [0], "results": []}
    elif fault == "quorum":
        daemon.answers["Range"] = Error("io.raftd.KV.NoQuorum", {"reason": "no leader"})
    elif fault == "user":
        monkeypatch.setattr("raftctl.commands.ha.disks.os.geteuid", lambda: 1000)
    options = ["--socket", f"{files.TOP}/none"] * (fault == "node")
    assert raftctl(*options, *SEPARATE).code == code
    assert ENTRY in cluster.keys


def test_the_entry_outlasts_the_service_but_not_the_disk(raftctl, cluster, store):
    cluster.units, cluster.keys[keys.SERVICES + APP] = {}, "{}"
    assert raftctl("units", "forget", "app").code == 0
    assert _disk_users(store.connection, "a") == [APP]
    with pytest.raises(Failure, match="--disk shop`"):
        conflicts.check(store.connection, {}, SimpleNamespace(unit=APP, members=[]), probes=False)
    cluster.keys[KEY] = disks.encode(RECORD._replace(hosts=("a", "b"), copies=()))
    cluster.keys[f"{keys.REPLICAS}shop/node1"] = "{}"
    assert raftctl("disks", "remove", "shop", "--yes").code == 0
    assert [each for each in cluster.keys if each.startswith(ENTRY)] == [f"{ENTRY}2"]


def test_the_replica_daemon_adds_an_entry_but_never_weakens_it(cluster, store):
    own, found = files.Files(APP), []
    del cluster.keys[ENTRY]
    for starts in (False, True, True, False):
        own.save([SetUnit(APP, "elected"), SetUnit(DISK, "mount", starts)], {})
        own.register()
        found.append((users.record(store), cluster.keys[ENTRY]))
    assert found == [([APP], "on demand"), ([APP], "at start"), ([], "at start"), ([], "at start")]


def test_a_promotion_finds_a_dependency_that_the_agent_has_not_saved(cluster, store, monkeypatch):
    monkeypatch.setattr(users, "query", graph(f"{APP} pulls {DISK}")._ask)
    del cluster.keys[ENTRY]
    files.Files(APP).save([SetUnit(APP, "elected")], {})
    files.Files(APP).register()
    assert (users.record(store), users.record(store, promotes=True)) == ([], [APP])


def test_separate_finds_a_target_without_its_suffix(raftctl, cluster):
    cluster.keys[key := f"{keys.disks_of('web.target')}shop"] = cluster.keys[ENTRY]
    assert raftctl("disks", "separate", "shop", "web", "--yes").code == 0
    assert key not in cluster.keys
