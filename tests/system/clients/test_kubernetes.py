"""kube-apiserver on raftd. It reads secrets from the store, and ConfigMaps from its cache."""

import os
import re
import signal
import subprocess
import sys
from contextlib import ExitStack
from itertools import islice
from pathlib import Path

import pytest

from tests.raftd.etcd.clients import b64, raftctl, url_of, with_ports
from tests.support.daemons.cluster import Cluster
from tests.support.paths import REPOSITORY
from tests.support.waiting import wait_until
from tests.system.clients import moving
from tests.system.clients.kubernetes import PATIENCE, VERSION, api_server, program
from tests.system.clients.programs import real_etcd

pytestmark = [pytest.mark.system, pytest.mark.long, pytest.mark.xdist_group("kubernetes")]
both_kinds = pytest.mark.parametrize("kind", ["secrets", "configmaps"])

_INIT = """---
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {{advertiseAddress: 192.0.2.1}}
nodeRegistration: {{name: localhost, criSocket: "unix://{}/none.sock", imagePullPolicy: Never}}
"""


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
def test_all_pages_of_a_list_show_the_same_revision(kube, kind):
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
def test_a_watch_sees_each_change_but_not_a_rejected_update(kube, kind):
    path = space(kube, kind)
    events, first = kube.watch(path), kube.create(path, "a")
    kube.call("PUT", f"{path}/a", first | {"data": {"k": "AAAA"}})
    assert kube.status("PUT", f"{path}/a", first | {"data": {"k": "BBBB"}}) == 409
    kube.call("DELETE", f"{path}/a")
    assert [*islice(events, 3)] == [("ADDED", "a"), ("MODIFIED", "a"), ("DELETED", "a")]


def test_a_custom_resource_can_be_defined_created_and_listed(kube):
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


def test_the_largest_config_map_can_be_created_and_updated(kube):
    path, data = space(kube, "configmaps"), {"k": "y" * 2**20}
    made = kube.create(path, "big", data={"k": "x" * 2**20})
    kube.call("PUT", f"{path}/big", made | {"data": data})
    assert [each["data"] for each in kube.call("GET", path)["items"]] == [data]


def test_the_api_server_starts_with_a_list_of_over_64_mib(tmp_path):
    """To fill its watch cache, it asks for 10,000 objects at a time, whatever their size. It is
    not ready until it has all secrets."""
    path, data = "/api/v1/namespaces/default/secrets", {"k": b64(bytes(10**6))}
    names = [f"n{number:02}" for number in range(70)]
    options = "--watch-cache-sizes=secrets#100", "--etcd-compaction-interval=5m"
    for name in "first", "second":
        (tmp_path / name).mkdir()
    with with_ports(Cluster(1, limits={})) as cluster:
        urls = [*map(url_of, cluster.start())]
        with api_server(tmp_path / "first", urls, *options) as kube:
            for name in names:
                kube.create(path, name, data=data)
        with api_server(tmp_path / "second", urls, *options) as kube:
            cluster.kill_all()  # so the list comes from the cache
            items = kube.call("GET", f"{path}?resourceVersion=0")["items"]
    assert [each["metadata"]["name"] for each in items] == names
    assert all(each["data"] == data for each in items)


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


def test_the_api_server_moves_from_etcd_and_back_without_a_restart(tmp_path):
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

    with with_ports(Cluster(3)) as cluster, ExitStack() as stack:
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


@pytest.mark.parametrize("version", [None, "3.5.16"])
def test_the_steps_of_the_manual_work_with_kubeadm_and_tls(tmp_path, version):
    """If the port reports an older etcd version, kubeadm's preflight check must fail."""
    if os.geteuid():
        pytest.skip("kubeadm checks nothing unless root runs it")
    page = (REPOSITORY / "docs/store/kubernetes.md").read_text()
    blocks = dict(re.findall(r"```(\w+)\n(.*?)```", page, re.DOTALL))
    with with_ports(Cluster(3)) as cluster:
        for node in cluster:
            node.settings["etcd"] = {"listen": url_of(node).replace("http:", "https:")}
            node.settings["etcd"] |= {"version": version} if version else {}
        cluster.start().wait_for_leader()
        urls, socket = [*map(url_of, cluster)], cluster["node1"].socket
        alias = f'raftctl() {{ {sys.executable} -m raftctl --socket {socket} "$@"; }}\n'
        wait_until(lambda: _has_all_authorities(cluster), "each port has its certificate")
        moving.run("sh", "-ec", alias + blocks["sh"], cwd=tmp_path)
        config = blocks["yaml"].replace("/etc/kubernetes/pki/raftd", str(tmp_path))
        config = re.sub(r"\[https.*\]", f"[{', '.join(urls)}]", config)
        (tmp_path / "kubeadm.yaml").write_text(f"{config}kubernetesVersion: v{VERSION}.0\n")
        if version:
            assert "ERROR ExternalEtcdVersion" in _preflight(tmp_path)
            return
        files = {"ca": "ca.pem", "cert": "apiserver.pem", "key": "apiserver.key"}
        options = [f"--etcd-{kind}file={tmp_path / name}" for kind, name in files.items()]
        (tmp_path / "kube").mkdir()
        with api_server(tmp_path / "kube", urls, *options) as kube:
            events = kube.watch(path := space(kube, "secrets"))
            kube.create(path, "a")
            assert next(events) == ("ADDED", "a")
        printed = _preflight(tmp_path)
        assert "validating the external etcd version" in printed
        assert "ExternalEtcd" not in printed


def _has_all_authorities(cluster):
    return raftctl(cluster["node1"], "clients ca").count("BEGIN CERTIFICATE") == len([*cluster])


def _preflight(directory):
    """What it prints. It fails anyway before it pulls images: there is no container runtime."""
    config = directory / "kubeadm.yaml"
    with config.open("a") as file:
        file.write(_INIT.format(directory))
    command = [Path(program()).with_name("kubeadm"), "init", "phase", "preflight", "-v=1"]
    done = subprocess.run(
        [*command, f"--config={config}"], capture_output=True, text=True, check=False, env={}
    )
    return done.stdout + done.stderr
