"""`raftctl clients` with real daemons, etcdctl and curl."""

import json
import shutil
import ssl
import subprocess
import sys
from http.client import HTTPException
from pathlib import Path

import grpc
import pytest

from raftd.config import openssl
from tests.raftd.etcd.authority import Authority
from tests.raftd.etcd.clients import Grpc, b64, url_of
from tests.raftd.etcd.desk import DENIED
from tests.support.daemons.cluster import free_port
from tests.support.waiting import wait_until

pytestmark = pytest.mark.system
WATCH = {"create_request": {"key": b"/app/k"}}


def watching(client):
    watch = client.stream("Watch", WATCH)
    assert next(watch).keys() >= {"created"}
    return watch


def has_ended(watch):
    try:
        return next(watch, None) is None
    except (ConnectionError, ssl.SSLError, HTTPException):
        return True


def run(*words):
    done = subprocess.run(words, capture_output=True, text=True, check=False, timeout=120)
    return done.stdout + done.stderr


def test_changes_reach_open_connections(desk):
    desk.start(1)
    desk.fetch_ca()
    for name in ("app", "gone", "stays"):
        desk.admit(name, "--write /app/")
        desk.until(name, "served")
    app, gone, stays = (watching(desk.client(name)) for name in ("app", "gone", "stays"))
    desk.ctl("clients add app --read /other/")
    desk.ctl("clients remove gone")
    desk.until("app", DENIED)
    desk.until("gone", "refused")
    desk.ctl("kv put /app/k secret")
    assert [*map(has_ended, (app, gone, stays))] == [True, True, False]
    assert DENIED[1] in next(desk.client("app").stream("Watch", WATCH))["cancel_reason"]
    desk.node.wait_for_log("neither listed in `raftctl clients`")

    Path("both.pem").write_text(Path("stays.pem").read_text() + Path("gone.pem").read_text())
    desk.ctl("clients add stays both.pem --write /app/")
    desk.until("gone", "served")
    desk.client("gone").call("Put", key=b"/app/k")
    assert "stays" in desk.ctl("kv history /app/k")
    assert not has_ended(stays)
    desk.ctl("clients add stays gone.pem --write /app/")
    desk.until("stays", "refused")
    desk.ctl("kv put /app/k again")
    assert has_ended(stays)


def test_an_administrators_ca_and_listed_certificates_work_together(desk, tmp_path):
    (tmp_path / "other").mkdir()
    own, other = Authority(tmp_path), Authority(tmp_path / "other")
    for name in ("app", "unlisted", "pinned", "revoked", "twin"):
        own.issue(name)
    own.revoke("revoked")
    desk.start(1, ca_file=str(own.file))
    desk.fetch_ca()
    desk.ctl("clients add app --read /app/")
    assert not desk.said
    Path("chain.pem").write_text(Path("pinned.pem").read_text() + own.file.read_text())
    desk.ctl("clients add twin chain.pem --all")
    desk.ctl("clients add revoked revoked.pem --all")
    # A listed certificate that can sign others gives them nothing.
    signer = "req -x509 -subj /CN=signer -keyout ca.key -out ca.pem"
    openssl.run(*signer.split(), *openssl.NEW_KEY, directory=other.directory)
    other.issue("app")
    desk.ctl("clients add signer other/ca.pem --all")
    desk.admit("listed", "--all")
    for outcome, names in [
        ("served", "listed app pinned other/ca"),
        (DENIED, "unlisted twin"),
        ("refused", "revoked other/app"),
    ]:
        for name in names.split():
            desk.until(name, outcome)
    assert desk.client("app").outcome("Put", key=b"/app/k") == DENIED
    watch = watching(desk.client("app"))
    desk.ctl("kv put raftd/clients/app nonsense")
    desk.until("app", DENIED)
    desk.ctl("kv put /app/k secret")
    assert has_ended(watch)


def test_the_commands_explain_mistakes(desk):
    desk.start(1, listen=f"http://127.0.0.1:{free_port()}", allow_plaintext=True)
    desk.admit("app", "--write /a/ --read /b/")
    wait_until(lambda: desk.ctl("clients add cn --all") and "plaintext" in desk.said, "it warns")
    assert "set ca_file" in desk.said
    assert Path("app.key").stat().st_mode & 0o077 == 0
    Path("cut.pem").write_text(ssl.DER_cert_to_PEM_cert(b"0\x03abc"))
    for words, status, text in [
        ("key app", 6, "app.key already exists"),
        ("key cut", 6, "cut.pem already exists"),
        ("key ../x", 2, "NAME must be"),
        ("add x app.pem", 2, "--read PREFIX"),
        ("add x --all --read a", 2, "or else --all"),
        ("add x --write=", 2, "is empty"),
        ("add x --read raftd/jobs", 2, "remote clients cannot access"),
        ("add plaintext@::1 --all", 2, "a client name must"),
        ("add \udcff --all", 2, "printable"),
        ("add x app.key --all", 2, "has no certificate"),
        ("add x cut.pem --all", 2, "is invalid"),
        ("add x missing --all", 1, "cannot read missing"),
        ("add x app.pem --all", 6, 'already belongs to "app"'),
        ("remove x", 5, 'client "x" does not exist'),
        ("ca", 6, "no member has a CA certificate"),
    ]:
        desk.ctl(f"clients {words}", status)
        assert text in desk.said
    assert not Path("cut.key").exists()
    app, _ = map(json.loads, desk.ctl("clients list -o json").splitlines())
    assert (app["name"], app["read"], app["write"]) == ("app", ["/b/"], ["/a/"])
    assert f"{app['fingerprints'][0][:16]}  write /a/, read /b/" in desk.ctl("clients")


@pytest.mark.skipif(not all(map(shutil.which, ["etcdctl", "curl"])), reason="needs etcdctl, curl")
def test_etcdctl_curl_and_grpc_are_limited_to_their_rights_at_a_follower(desk):
    cluster = desk.start(3)
    follower, third = cluster.others(desk.node)
    desk.fetch_ca(3)
    desk.admit("app", "--write /app/")
    for node in cluster:
        desk.until("app", "served", node=node)
    files, url = (
        ["--cacert", "nodes.pem", "--cert", "app.pem", "--key", "app.key"],
        url_of(follower),
    )
    etcdctl = ["etcdctl", *files, "--endpoints", url, "--dial-timeout=60s", "--command-timeout=60s"]
    assert run(*etcdctl, "put", "/app/k", "v") == "OK\n"
    assert run(*etcdctl, "lock", "/app/lock", "echo", "held") == "held\n"
    assert run(*etcdctl, "endpoint", "health", "--cluster").count("is healthy") == 3
    for words in ("put /b v", "get --prefix /", "del --from-key /app/", "compact 1", "lock /b"):
        assert DENIED[1] in run(*etcdctl, *words.split())
    for key, expected in ((b"/app/k", b64(b"v")), (b"/b", DENIED[1])):
        request = f"{url}/v3/kv/range", "-d", json.dumps({"key": b64(key)})
        assert expected in run("curl", "--noproxy", "*", "-sS", *files, *request)
    texts = [Path(each).read_bytes() for each in ("nodes.pem", "app.key", "app.pem")]
    with Grpc(url, grpc.ssl_channel_credentials(*texts)) as rpc:
        assert rpc.call("Range", key=b"/app/k")["count"] == "1"

    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
    watch = desk.enter_context(subprocess.Popen([*etcdctl, "watch", "--rev=1", "/app/k"], **pipes))
    desk.callback(watch.kill)
    assert watch.stdout.readline() == "PUT\n"
    desk.ctl("clients add app --write /app/ --read /b")
    desk.ctl("kv put /app/k resumed")
    assert "resumed\n" in watch.stdout
    desk.ctl("clients add app --read /b")
    assert DENIED[1] in watch.stdout.read()

    assert "CA bundle" in desk.ctl(f"members remove {third.name} --force")
    assert desk.ctl("clients ca").count("BEGIN") == 2
    assert desk.ctl("kv get raftd/etcd/exported").count("BEGIN") == 2
    desk.node.stop()
    follower.stop()
    follower.start()
    desk.until("app", "served", b"/b", follower)  # without a quorum, and with the old CA file
    assert desk.client("app", follower).outcome("Range", key=b"/c", serializable=True)[0] == 14


def test_an_export_succeeds_even_if_it_cannot_be_recorded(desk, monkeypatch):
    (node,) = desk.start(1)
    wait_until((file := node.data / "ca-bundle.pem").exists, "the node has written the bundle")
    monkeypatch.setattr("raftctl.output.printer.Printer.flush", lambda _: node.kill())
    assert desk.ctl("clients ca") == file.read_text()
    assert "cannot record the export" in desk.said


def test_a_restore_changes_the_authority_and_a_recovery_keeps_it(desk):
    (node,) = cluster = desk.start(1)
    desk.fetch_ca()
    desk.admit("app", "--write /app/")
    desk.ctl("snapshot save backup")
    desk.ctl("clients remove app")
    node.stop()
    shutil.rmtree(node.data)
    said = run(sys.executable, "-m", "raftd", "restore", "backup", "--config", node.config)
    assert "  app  write /app/\n" in said
    node.start()
    node.wait_until_up()
    with pytest.raises(ssl.SSLCertVerificationError):
        desk.client("app").get("/health")
    desk.fetch_ca()
    desk.until("app", "served")
    node.stop()
    recover = sys.executable, "-m", "raftd", "recover", node.data
    assert "  app  write /app/\n" in run(*recover, *run(*recover).split()[-2:])
    node.start()
    node.wait_until_up()
    desk.until("app", "served")  # with the bundle from before the recovery
    assert "does not trust this node" in cluster.logs()
    assert "port-authority" not in desk.ctl("doctor", None)
    (node.data / "port-authority").unlink()
    wait_until(lambda: "port-authority" in desk.ctl("doctor", None), "the loss is reported")
