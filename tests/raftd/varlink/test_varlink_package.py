"""The independent `varlink` package and its command line work as clients of raftd's socket."""

from __future__ import annotations

import subprocess
import sys
from base64 import b64encode
from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from typing import Any

import pytest
import varlink

from raftd import __version__
from tests.raftd.varlink.fake_node import FakeNode
from tests.support.waiting import wait_until


@pytest.fixture
def address(live_path: Path) -> str:
    return f"unix:{live_path}"


@pytest.fixture
def client(address: str) -> Iterator[Any]:
    with varlink.Client(address) as client:
        yield client


@pytest.fixture
def kv(client: Any) -> Iterator[Any]:
    with client.open("io.raftd.KV") as connection:
        yield connection


@pytest.fixture
def interface(client: Any) -> Iterator[Any]:
    with client.open("io.raftd.Node") as connection:
        yield connection


def b64(data: bytes) -> str:
    return b64encode(data).decode()


def test_the_package_can_introspect_all_interfaces(client: Any) -> None:
    with client.open("org.varlink.service") as service:
        info = service.GetInfo()
    assert info["product"] == "raftd"
    assert info["version"] == __version__
    assert info["interfaces"] == [
        "org.varlink.service",
        "io.raftd.Node",
        "io.raftd.KV",
        "io.raftd.Leases",
        "io.raftd.Snapshots",
    ]
    for name in info["interfaces"]:
        interface = client.get_interface(name)
        assert interface.name == name
        assert interface.members


def test_the_package_can_read_and_write_keys(kv: Any) -> None:
    key, value = b64(b"\x00\xff"), b64(bytes(range(256)))
    assert kv.Put(key, value) == {"revision": 1, "existed": False}
    assert kv.Get(key) == {
        "item": {
            "key": key,
            "value": value,
            "created": 1,
            "modified": 1,
            "version": 1,
            "revision": 1,
        }
    }
    assert kv.Txn([{"key": key, "modified": 1}], [{"put": key, "value": b64(b"new")}])["succeeded"]
    assert kv.Range(limit=5)["items"][0]["value"] == b64(b"new")
    assert kv.Delete(key, timeout_ms=1000)["deleted"] == 1


def test_the_package_raises_the_errors_of_the_interfaces(kv: Any, interface: Any) -> None:
    with pytest.raises(varlink.VarlinkError) as caught:
        kv.Get(b64(b"a"))
    assert caught.value.error() == "io.raftd.KV.NotFound"
    assert caught.value.parameters() == {"key": b64(b"a")}
    with pytest.raises(varlink.InvalidParameter):
        kv.Put("no base64!", "")
    with pytest.raises(varlink.VarlinkError) as caught:
        interface.GetLogEntry(7)
    assert caught.value.error() == "io.raftd.Node.NoSuchEntry"
    with pytest.raises(varlink.VarlinkError) as caught:
        kv.Get(key=b64(b"a"), revision=3)
    assert caught.value.error() == "io.raftd.KV.Refused"
    assert kv.Put(b64(b"a"), "")["existed"] is False


def test_the_package_can_call_the_node_interface(interface: Any, node: FakeNode) -> None:
    status = interface.GetStatus()["status"]
    assert status["leader"] == "node1"
    assert [member["role"] for member in status["members"]] == ["leader", "unknown"]
    ids = {"cluster_id": "c1", "node_id": "1d"}
    assert interface.GetVersion() == {"version": __version__, "node": "node1", **ids}
    assert interface.GetLogInfo()["info"]["segments"][0]["file"] == "wal/1.seg"
    assert interface.TransferLeadership("node2") == {"leader": "node2"}
    assert interface.Reload() == {}


def test_the_package_can_return_replies_as_objects(client: Any) -> None:
    with client.open("io.raftd.Node", namespaced=True) as interface:
        assert interface.GetStatus().status.members[0].name == "node1"


def test_the_package_receives_all_replies_of_a_stream(interface: Any, node: FakeNode) -> None:
    for _ in range(2500):
        node.append()
    parts = list(interface.ReadLog(count=2500, _more=True))
    assert [len(part["entries"]) for part in parts] == [1000, 1000, 500]
    assert parts[-1]["entries"][-1]["index"] == 2500


def test_the_package_can_follow_the_log(interface: Any, kv: Any, node: FakeNode) -> None:
    node.append()
    stream = interface.ReadLog(first=1, follow=True, _more=True)
    assert next(stream)["entries"][0]["index"] == 1
    for index in range(2, 5):
        kv.Put(b64(b"a"), "")
        assert [part["entries"][0]["index"] for part in islice(stream, 1)] == [index]


def test_the_package_can_make_oneway_calls(kv: Any, node: FakeNode) -> None:
    kv.Put(b64(b"a"), b64(b"1"), _oneway=True)
    assert kv.Put(b64(b"b"), "")["existed"] is False
    # The first write may be the last to finish, because the fake node has a task for each.
    wait_until(lambda: set(node.items) == {b"a", b"b"}, "both are done")


def test_the_packages_command_line_works(address: str) -> None:
    def run(*words: str) -> str:
        command = [sys.executable, "-W", "ignore", "-m", "varlink.cli", *words]
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout

    assert "Product: raftd" in run("info", address)
    assert "method Txn" in run("help", f"{address}/io.raftd.KV")
    assert '"leader": "node1"' in run("call", f"{address}/io.raftd.Node.GetStatus")
