"""kube-apiserver on raftd. It reads secrets from the store, and ConfigMaps from its cache."""

import signal
from contextlib import ExitStack
from itertools import islice

import pytest

from tests.clients import moving
from tests.clients.kubernetes import PATIENCE, api_server
from tests.clients.programs import real_etcd
from tests.etcd.clients import url_of, with_ports
from tests.system.cluster import CALM, Cluster
from tests.system.waiting import wait_until

pytestmark = [pytest.mark.system, pytest.mark.long, pytest.mark.xdist_group("kubernetes")]
both_kinds = pytest.mark.parametrize("kind", ["secrets", "configmaps"])


@pytest.fixture(scope="module")
def kube(cluster, tmp_path_factory):
    """It spreads its calls over the leader and both followers."""
    with api_server(tmp_path_factory.mktemp("kube"), map(url_of, cluster)) as client:
        yield client


def space(kube, kind):
    """The path of these objects in a new namespace."""
    made = kube.call("POST", "/api/v1/namespaces", {"metadata": {"generateName": "test-"}})
    return f"/api/v1/namespaces/{made['metadata']['name']}/{kind}"


def names_in(page):
    return [each["metadata"]["name"] for each in page["items"]]


@both_kinds
def test_all_pages_show_the_state_of_the_first(kube, kind):
    path, names = space(kube, kind), [f"n{number:02}" for number in range(25)]
    for name in names:
        kube.create(path, name)
    page = kube.call("GET", f"{path}?limit=10")
    assert page["metadata"]["remainingItemCount"] == 15
    kube.call("DELETE", f"{path}/n24")
    kube.create(path, "n99")
    listed = names_in(page)
    while token := page["metadata"].get("continue"):
        page = kube.call("GET", f"{path}?limit=10&continue={token}")
        listed += names_in(page)
    assert listed == names
    assert names_in(kube.call("GET", path)) == [*names[:-1], "n99"]


@both_kinds
def test_a_watch_sees_each_change_and_no_conflict(kube, kind):
    path = space(kube, kind)
    events, first = kube.watch(path), kube.create(path, "a")
    kube.call("PUT", f"{path}/a", first | {"data": {"k": "AAAA"}})
    assert kube.status("PUT", f"{path}/a", first | {"data": {"k": "BBBB"}}) == 409
    kube.call("DELETE", f"{path}/a")
    assert [*islice(events, 3)] == [("ADDED", "a"), ("MODIFIED", "a"), ("DELETED", "a")]


def test_a_custom_resource(kube):
    schema = {"type": "object", "properties": {"size": {"type": "integer"}}}
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}
    names = {"plural": "widgets", "kind": "Widget"}
    kube.create(
        "/apis/apiextensions.k8s.io/v1/customresourcedefinitions",
        "widgets.example.com",
        spec={"group": "example.com", "scope": "Cluster", "names": names, "versions": [version]},
    )
    path = "/apis/example.com/v1/widgets"
    wait_until(lambda: kube.status("GET", path) == 200, "widgets are served")
    kube.create(path, "w", apiVersion="example.com/v1", kind="Widget", size=3)
    assert [each["size"] for each in kube.call("GET", path)["items"]] == [3]


def test_the_largest_config_map(kube):
    path, data = space(kube, "configmaps"), {"k": "y" * 2**20}
    made = kube.create(path, "big", data={"k": "x" * 2**20})
    kube.call("PUT", f"{path}/big", made | {"data": data})
    assert [each["data"] for each in kube.call("GET", path)["items"]] == [data]


def test_events_expire_and_compaction_leaves_the_history_of_raftd(kube, cluster):
    path, events = space(kube, "secrets"), "/api/v1/namespaces/default/events"
    kube.create(events, "e", involvedObject={"namespace": "default"})
    made = kube.create(path, "old")["metadata"]
    kube.call("DELETE", f"{path}/old")
    past = f"{path}?resourceVersionMatch=Exact&resourceVersion={made['resourceVersion']}"
    assert names_in(kube.call("GET", past)) == ["old"]
    wait_until(lambda: kube.status("GET", past) == 410, "the revision is compacted", PATIENCE)
    wait_until(lambda: kube.status("GET", f"{events}/e") == 404, "the event expires")
    key = f"/registry/secrets/{made['namespace']}/old"
    assert made["resourceVersion"] in moving.raftctl(cluster["node1"], "kv", "history", key).split()


@both_kinds
def test_a_killed_leader_loses_no_write_and_no_event(kube, cluster, kind):
    path, names = space(kube, kind), [f"n{number:02}" for number in range(60)]
    events = kube.watch(path)
    for name in names:
        if name == "n20":
            cluster.wait_for_leader().kill()
        body = {"metadata": {"name": name}}
        # A write fails if it is sent before the client has noticed that its connection is gone.
        assert any(kube.status("POST", path, body) in (201, 409) for _ in range(2))
    assert [*islice(events, len(names))] == [("ADDED", name) for name in names]
    cluster.start()
    assert names_in(kube.call("GET", path)) == names


def test_it_moves_from_etcd_and_back_without_a_restart(tmp_path):
    path, made = "/api/v1/namespaces/default/configmaps", []

    def check_goes_on(name):
        kube.process.send_signal(signal.SIGCONT)
        wait_until(kube.is_ready, "it is ready", PATIENCE)
        made.append(kube.create(path, name)["metadata"])
        for listing in (f"{path}?resourceVersion=0", path):  # the first is only from the cache
            wait_until(lambda listing=listing: listed(listing) == made, "all are listed", PATIENCE)
        kube.process.send_signal(signal.SIGSTOP)

    def listed(listing):
        is_served = kube.status("GET", listing) == 200
        return is_served and [each["metadata"] for each in kube.call("GET", listing)["items"]]

    with with_ports(Cluster(3, **CALM)) as cluster, ExitStack() as stack:
        url = url_of(cluster["node1"])
        with real_etcd(tmp_path / "old", url=url):
            kube = stack.enter_context(api_server(tmp_path, [url]))
            check_goes_on("a")
            moving.etcdctl(url, "snapshot", "save", tmp_path / "etcd.db")
        moving.restore(cluster, tmp_path / "etcd.db", "--keep-leases")
        cluster.start()
        check_goes_on("b")
        moving.restore_etcd(moving.export(cluster["node1"]), tmp_path / "new")
        cluster.kill_all()
        with real_etcd(tmp_path / "new", url=url):
            check_goes_on("c")
