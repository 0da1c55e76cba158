"""The port of real daemons: TLS, the stop, floods, and `raftd cluster --etcd-port`."""

import re
import socket
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path
from urllib.parse import urlsplit

import grpc
import pytest

from raftd.etcd.messages import pb
from tests.raftd.etcd.authority import Authority
from tests.raftd.etcd.clients import (
    Grpc,
    Json,
    Refusal,
    b64,
    raftctl,
    revision_of,
    url_of,
    with_ports,
)
from tests.raftd.etcd.virtual import GRPC, framed
from tests.raftd.http.wire import MiB, Streams, post
from tests.support.daemons.cluster import STEADY, Cluster, free_port
from tests.support.daemons.undisturbed import undisturbed
from tests.support.waiting import wait_until

pytestmark = pytest.mark.system


def is_served(client):
    try:
        return client.get("/health")[0] == 200
    except OSError:
        return False


def test_tls_identifies_clients_refuses_strangers_and_survives_a_reload(tmp_path, tmp_path_factory):
    authority = Authority(tmp_path)
    app, old = authority.issue("app"), authority.issue("old")
    foreign = Authority(tmp_path_factory.mktemp("other")).issue("app")
    with Cluster(1, etcd=authority.settings()) as cluster, ExitStack() as stack:
        (node,) = cluster.start()

        for name in ("app", "old"):
            assert "added" in raftctl(node, f"clients add {name} --all --timeout 60")

        def client(*files):
            return stack.enter_context(Json(url_of(node), authority.context(*files)))

        texts = [each.read_bytes() for each in (authority.file, app[1], app[0])]
        with Grpc(url_of(node), grpc.ssl_channel_credentials(*texts)) as rpc:
            rpc.call("Put", key=b"k", value=bytes(10**6))
        assert client(*app).call("Range", key=b"k")["kvs"][0]["value"] == b64(bytes(10**6))
        for words in ("kv history k", "log tail"):
            assert re.search(r"\bapp\b", raftctl(node, words))
        connected = client(*old)
        assert [*map(is_served, [connected, client(), client(*foreign)])] == [True, False, False]
        node.wait_for_log("failed: peer did not return a certificate")

        (tmp_path / "server.pem").write_text("nonsense")
        assert "keeping the old certificates" in raftctl(node, "reload")
        assert is_served(client(*old))
        authority.issue("server")
        authority.revoke("old")
        raftctl(node, "reload")
        assert [*map(is_served, [connected, client(*old), client(*app)])] == [False, False, True]

        watch = client(*app).stream("Watch", {"create_request": {"key": b"k"}})
        node.stop()
        with pytest.raises(Refusal, match="14, 'etcdserver: server stopped"):
            list(watch)


@pytest.mark.smoke
def test_the_cluster_command_serves_a_port_for_each_node():
    first, second = free_port(), free_port()
    while second != first + 1:
        first, second = second, free_port()
    urls = [f"http://127.0.0.1:{port}" for port in (first, second)]
    with tempfile.TemporaryDirectory() as directory:
        words = f"-m raftd cluster --nodes 2 --etcd-port {first} --data-dir {directory}".split()
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
        with (
            subprocess.Popen([sys.executable, *words], **pipes) as process,
            Json(urls[1]) as client,
        ):
            try:
                assert "every user of this host" in process.stdout.readline()
                assert any(f"API at {urls[1]}" in line for line in process.stdout)
                wait_until(lambda: is_served(client), "the port is healthy")

                def listed():
                    return [each.get("clientURLs") for each in client.call("MemberList")["members"]]

                wait_until(lambda: listed() == [[url] for url in urls], "both are listed")
            finally:
                process.terminate()
                process.communicate()


def test_a_flood_costs_bounded_memory_and_disturbs_nobody():
    with with_ports(Cluster(3, **STEADY)) as cluster, ExitStack() as stack:
        node = stack.enter_context(undisturbed(cluster.start()))
        rpc = stack.enter_context(Grpc(url_of(node)))
        burst = [rpc.begin("Put", key=b"large", value=bytes(10**6)) for _ in range(80)]
        assert all(each.result() for each in burst)

        def send(data):
            address = "127.0.0.1", urlsplit(url_of(node)).port
            stack.enter_context(socket.create_connection(address)).sendall(data)

        unread = Streams(None)
        read = pb.RangeRequest(key=b"large")
        watch = pb.WatchRequest(
            create_request={"key": b"large", "start_revision": revision_of(burst[-20].result())}
        )
        for path, request in [("KV/Range", read), ("Watch/Watch", watch)] * 200:
            stream = unread.request(f"/etcdserverpb.{path}", headers=GRPC)
            unread.h2.send_data(stream, framed(request.SerializeToString()), end_stream=True)
        frames = unread.h2.data_to_send()
        for turn in range(150):
            send(frames if turn % 10 == 0 else b"")
            send(post(bytes(3 * MiB), b"/v3/kv/put")[:-1])
            with node.client() as local:
                local.put("local", str(turn), 30_000)
        assert rpc.call("Range", key=b"local")["kvs"][0]["value"] == b64(b"149")
        peak_kib = int(
            re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{node.pid}/status").read_text())[1]
        )
        print(f"peak: {peak_kib >> 10} MiB")
        assert peak_kib < 350 << 10
