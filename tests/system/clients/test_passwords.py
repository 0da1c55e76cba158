"""Real clients with a password, against etcd and against raftd with etcd's users."""

import asyncio
import importlib
import json
import os
import subprocess
import sys
from contextlib import ExitStack

import pytest

from tests.raftd.etcd.authority import Authority
from tests.raftd.etcd.clients import Grpc, Json, Refusal, revision_of, url_of, with_ports
from tests.support.daemons.cluster import Cluster
from tests.support.waiting import wait_until
from tests.system.clients import moving
from tests.system.clients.patroni import LEADS, Database
from tests.system.clients.programs import etcd_program, real_etcd, running
from tests.system.network import Network, require_namespaces

pytestmark = pytest.mark.system
AETCD = (
    "aetcd==1.0.0 --hash=sha256:743641d461417e2796dbd0b30ff306b891bff739367ca4909760898a7e3b7f6c"
)
USERS = """\
user add root:secret
user grant-role root root
role add app
role grant-permission app --prefix readwrite /service/
role grant-permission app read /single
user add app:pässword
user grant-role app app
auth enable"""
KEY = {"key": b"/service/k"}


def answers(url, *, fix_leases=False):
    """What each protocol says without a token, with a wrong one and with a right one.

    Debian 13's etcd 3.5.16 grants and renews leases without a login. etcd 3.5.30 and raftd refuse
    that with the same error as a read. `fix_leases` puts that error in place of the old results."""
    found = []
    for kind in (Grpc, Json):
        with kind(url) as client:
            for name, password in [("app", "wrong"), ("nobody", "x"), ("", "")]:
                found.append(client.outcome("Authenticate", name=name, password=password))
            right = client.call("Authenticate", name="app", password="pässword")["token"]
            for token in (None, "wrong.1", right):
                client._metadata = [("token", token)] if token else []
                client._headers = {"Authorization": token} if token else {}
                first = len(found)
                for method, request in [
                    ("Range", KEY),
                    ("Put", KEY),
                    ("Put", {"key": b"/other"}),
                    ("Txn", {"success": [{"request_put": KEY}]}),
                    ("LeaseGrant", {"TTL": 600}),
                    ("Authenticate", {"name": "app", "password": "pässword"}),
                ]:
                    outcome = client.outcome(method, **request)
                    outcome = outcome if isinstance(outcome, tuple) else "done"
                    found.append((method, outcome, getattr(client, "status", None)))
                watch = next(client.stream("Watch", {"create_request": KEY}))
                found.append({name: watch[name] for name in watch.keys() - {"header"}})
                try:
                    found.append(next(client.stream("LeaseKeepAlive", {"ID": 1})).get("TTL"))
                except Refusal as refusal:
                    found.append(refusal.args)
                if fix_leases and token != right:
                    _, refused, status = found[first]
                    found[first + 4], found[-1] = ("LeaseGrant", refused, status), refused
    return found


def set_password(node, name, password):
    command = [sys.executable, "-m", "raftctl", "--socket", node.socket, "clients", "add", name]
    moving.run(*command, "--timeout=60", "--password", input=password)


def test_a_running_etcdctl_moves_to_raftd_and_logins_behave_as_in_etcd(tmp_path):
    with ExitStack() as stack:
        cluster = stack.enter_context(with_ports(Cluster(3)))
        url, other = (url_of(cluster[name]) for name in ("node1", "node2"))
        login = f"--endpoints={url}", "--user=app:pässword", "--dial-timeout=60s"
        with real_etcd(tmp_path / "etcd", url=url):
            for line in USERS.splitlines():
                moving.etcdctl(url, *line.split())
            expected = answers(url, fix_leases=True)
            lease = moving.etcdctl(url, *login, "lease", "grant", "60").split()[1]
            options = {"stdout": subprocess.PIPE, "text": True, "env": {"PATH": os.environ["PATH"]}}
            etcdctl = etcd_program("etcdctl"), *login
            keeper = stack.enter_context(running(*etcdctl, "lease", "keep-alive", lease, **options))
            assert "keepalived" in keeper.stdout.readline()
            moving.etcdctl(url, "--user=root:secret", "snapshot", "save", tmp_path / "etcd.db")
        for node in cluster:
            node.settings["etcd"]["plaintext_needs_login"] = True
        printed = moving.restore(cluster, tmp_path / "etcd.db", "--keep-leases")
        assert "  app   write /service/ (password)\n" in printed
        assert "not imported: permission for app to read the key /single" in printed
        cluster.start()
        assert "keepalived" in keeper.stdout.readline()
        assert answers(other) == expected

        first = moving.etcdctl(other, *login[1:], "put", "/service/w", "first", "-wjson")
        since = f"--rev={revision_of(json.loads(first))}"
        watch = stack.enter_context(running(*etcdctl, "watch", since, "/service/w", **options))
        assert "first\n" in watch.stdout
        set_password(cluster["node3"], "app", "pässword")
        moving.raftctl(cluster["node3"], "kv", "put", "/service/w", "after a new login")
        assert "after a new login\n" in watch.stdout
        moving.raftctl(cluster["node3"], "clients", "remove", "app")
        assert watch.wait(60) != 0


def test_aetcd_logs_in_and_loses_its_token_when_the_password_changes(tmp_path, monkeypatch):
    (tmp_path / "wanted").write_text(AETCD)
    pip = "-m pip install -q --no-deps --require-hashes --target=. -r wanted"
    subprocess.run([sys.executable, *pip.split()], check=True, cwd=tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    aetcd = importlib.import_module("aetcd")

    async def use(node):
        port, direct = int(url_of(node).rpartition(":")[2]), {"grpc.enable_http_proxy": 0}
        async with aetcd.Client("127.0.0.1", port, "app", "secret", options=direct) as client:
            watch, lease = await client.watch(b"/app/k"), await client.lease(60)
            await client.put(b"/app/k", b"1", lease=lease)
            assert (await anext(aiter(watch))).kv.value == b"1"
            assert (await lease.refresh()).TTL == 60
            with pytest.raises(aetcd.ClientError, match="permission denied"):
                await client.get(b"/other")
            set_password(node, "app", "another")
            with pytest.raises(aetcd.ClientError, match="invalid auth token"):
                await client.get(b"/app/k")

    with with_ports(Cluster(1)) as cluster:
        (node,) = cluster
        node.settings["etcd"]["plaintext_needs_login"] = True
        cluster.start().wait_until_writable(node)
        moving.raftctl(node, "clients", "add", "app", "--write", "/app/")
        set_password(node, "app", "secret")
        asyncio.run(use(node))


@pytest.mark.long
@pytest.mark.xdist_group("patroni")
def test_a_running_patroni_moves_with_its_password(tmp_path):
    require_namespaces()
    with ExitStack() as stack:
        network = stack.enter_context(Network(("node1", "db1")))
        cluster = stack.enter_context(Cluster(1, log="info"))
        node, host = cluster["node1"], network.addresses["node1"]
        url, tls = f"https://{host}:2379", Authority(cluster.directory, [host]).settings()
        ca_file, node.wrapper = tls.pop("ca_file"), network.wrapper("node1")
        node.settings["etcd"] = tls | {"listen": url, "allow_no_certificate": True}

        def etcdctl(*words):
            return moving.etcdctl(url, f"--cacert={ca_file}", *words, wrapper=node.wrapper)

        etcd3 = {"protocol": "https", "hosts": [f"{host}:2379"], "cacert": ca_file}
        etcd3 |= {"username": "app", "password": "pässword"}
        timing = {"ttl": 300, "retry_timeout": 120, "loop_wait": 2}
        options = [f"--data-dir={tmp_path}/etcd", "--log-level=error"]
        options += [f"--listen-client-urls={url}", f"--advertise-client-urls={url}"]
        options += [f"--cert-file={tls['cert_file']}", f"--key-file={tls['key_file']}"]
        with running(*node.wrapper, "env", "-i", etcd_program("etcd", "3.5"), *options):
            for line in USERS.splitlines():
                etcdctl(*line.split())
            database = Database("db1", cluster.directory, network, etcd3, timing)
            stack.enter_context(database.started()).wait_for_log(LEADS)
            lock = etcdctl("--user=root:secret", "get", "/service/main/leader", "-wfields")
            # When it renews its lease, Patroni 3.0 does not log in again, but demotes.
            if must_pause := " 3.0." in database.patronictl("version"):
                database.patronictl("pause", "--wait")
            network.cut("db1", "node1")
            etcdctl("--user=root:secret", "snapshot", "save", tmp_path / "etcd.db")
        moving.restore(cluster, tmp_path / "etcd.db", "--keep-leases")
        cluster.start()
        network.heal()
        database.wait_for_log("Invalid auth token")
        database.stays_primary()
        if must_pause:
            assert "Success" in database.patronictl("resume", "--wait")
        database.stays_primary()
        after = etcdctl("--user=root:secret", "get", "/service/main/leader", "-wfields")
        assert after.partition('"Key"')[2] == lock.partition('"Key"')[2] != ""


def test_a_url_without_a_login_is_reported_as_unprotected():
    with with_ports(Cluster(1)) as cluster:
        (node,) = cluster.start()

        def add(*words):
            command = [sys.executable, "-m", "raftctl", "--socket", node.socket, "--timeout=60"]
            command += ["clients", "add", "app", "--password", "--if-changed"]
            return moving.run(*command, *words, input="secret").splitlines()[-1]

        def is_reported():
            return any(each["code"] == "port-unprotected" for each in node.status()["findings"])

        assert add("--all") == "added app (password): all"
        assert add("--all") == "unchanged app (password): all"
        assert not is_reported()
        assert [json.loads(add("--write=/a/", "-ojson"))["changed"] for _ in "12"] == [True, False]
        wait_until(is_reported, "the status has the finding")
        assert "Status: false" in moving.etcdctl(url_of(node), "auth", "status")
        node.stop()
        node.settings["etcd"]["plaintext_needs_login"] = True
        cluster.start()
        assert "Status: true" in moving.etcdctl(url_of(node), "--user=app:secret", "auth", "status")
        assert not is_reported()
        assert node.log.count("can bypass") == 1
