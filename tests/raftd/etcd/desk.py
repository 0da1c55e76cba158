"""`Desk` runs raftctl for real daemons with an etcd port, as an administrator would."""

import ssl
from contextlib import ExitStack
from pathlib import Path

import pytest

from raftctl.cli import main
from tests.raftd.etcd.clients import Json, url_of
from tests.support.daemons.cluster import Cluster, free_port
from tests.support.waiting import wait_until

DENIED = 7, "etcdserver: permission denied"


class Desk(ExitStack):
    """An administrator and clients, with their files in the current directory."""

    def __init__(self, capsys):
        super().__init__()
        self._capsys = capsys

    def start(self, size, **etcd):
        cluster = self.enter_context(Cluster(size))
        for node in cluster:
            node.settings["etcd"] = {"listen": f"https://127.0.0.1:{free_port()}"} | etcd
        cluster.start()
        self.node = cluster.wait_for_leader()
        return cluster

    def ctl(self, words, status=0):
        code = main(["--socket", str(self.node.socket), "--timeout", "60", *words.split()])
        out, self.said = self._capsys.readouterr()
        assert status in {code, None}, self.said
        return out

    def admit(self, name, rights):
        self.ctl(f"clients key {name}")
        self.ctl(f"clients add {name} {name}.pem {rights}")

    def fetch_ca(self, members=1):
        def is_complete():
            text = self.ctl("clients ca", status=None)
            Path("nodes.pem").write_text(text)
            return text.count("-BEGIN") == members

        wait_until(is_complete, "all nodes have published their ports")

    def client(self, name, node=None):
        context = ssl.create_default_context(cafile="nodes.pem")
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        context.load_cert_chain(f"{name}.pem", f"{name}.key")
        return self.enter_context(Json(url_of(node or self.node), context))

    def until(self, name, outcome, key=b"/app/k", node=None):
        """`outcome` of a read on a new connection: "served", "refused" or DENIED."""

        def read():
            with self.client(name, node) as client:
                try:
                    found = client.outcome("Range", key=key, serializable=True)
                except OSError:
                    return "refused"
            return "served" if "header" in found else found

        wait_until(lambda: read() == outcome, f"{name} is {outcome}")


@pytest.fixture
def desk(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    with Desk(capsys) as made:
        yield made
