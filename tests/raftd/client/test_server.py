"""The clients against the real server of the socket, and against a real node that is restarted."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from raftd import errors
from raftd.client import (
    Client,
    Compare,
    Delete,
    Get,
    Invalid,
    LeaseLost,
    Put,
    Refused,
    Trimmed,
)
from raftd.client.leases import boot_time
from tests.raftd.client.conftest import MakeClient
from tests.raftd.varlink.fake_node import FakeNode
from tests.support.daemons.node import Node


@pytest.fixture
def client(make_client: MakeClient, live_path: Path) -> Iterator[Client]:
    with make_client(live_path) as client:
        yield client


def test_a_key_its_earlier_versions_and_its_history_can_be_read(client: Client) -> None:
    first, second = client.put("app/mode", "blue"), client.put("app/mode", "green")
    assert (first.existed, second.existed) == (False, True)
    item = client.get("app/mode")
    assert item is not None
    assert (item.text, item.version) == ("green", 2)
    assert (item.created, item.modified) == (first.revision, second.revision)
    old = client.get("app/mode", revision=first.revision)
    assert old is not None
    assert old.text == "blue"
    assert client.delete("app/", prefix=True).deleted == 1
    assert client.get("app/mode") is None
    assert [event.text for event in client.history("app/mode")] == [None, "green", "blue"]
    assert [event.text for event in client.history("app/", prefix=True, limit=2)] == [None, "green"]


def test_a_long_range_and_a_long_history_are_complete(client: Client) -> None:
    names = [f"k{number:04}" for number in range(2500)]
    for begin in range(0, 2500, 500):
        assert client.txn([], [Put(name, name) for name in names[begin : begin + 500]])
    assert [item.text for item in client.range("k")] == names
    assert [item.key for item in client.range("k", limit=1200)] == names[:1200]
    assert {event.key for event in client.history("k", prefix=True)} == set(names)


def test_a_transaction_says_what_it_compared_and_read(client: Client) -> None:
    client.put("a", "1")
    done = client.txn(
        [Compare("a", value="1"), Compare("b", absent=True)],
        [Put("b", "2"), Get("", prefix=True), Delete("a")],
    )
    assert done
    assert [item.key for item in done.results[1].items] == ["a", "b"]
    assert done.results[2].deleted == 1
    again = client.txn([Compare("a", value="1"), Compare("b", absent=True)], [], [Get("b")])
    assert (again.succeeded, again.failed) == (False, (0, 1))
    assert again.results[0].item == client.get("b")


def test_a_transaction_is_done_although_its_results_are_lost(
    client: Client, node: FakeNode
) -> None:
    node.unreadable = errors.Trimmed(7)
    done = client.txn([], [Get("a"), Put("a", "1")])
    assert (done.succeeded, done.revision, done.results) == (True, 1, ())
    assert done.results_lost == "the history before revision 7 was trimmed"


def test_keys_are_deleted_with_their_lease_or_session(client: Client, node: FakeNode) -> None:
    node.leases.now_ms = round(boot_time() * 1000)
    with client.lease(3600) as lease:
        client.put("a", "1", lease=lease)
        with client.session() as session:
            client.txn([], [Put("b", "2", lease=session)])
            session.check()
            lease.keep_alive()
            assert [item.lease for item in client.range()] == [lease.id, session.id]
        assert [item.key for item in client.range()] == ["a"]
    assert list(client.range()) == []
    with pytest.raises(Refused, match=f"there is no lease {lease.id}"):
        client.put("a", "1", lease=lease)
    with pytest.raises(LeaseLost, match=f"lease {lease.id} is lost"):
        lease.keep_alive()


def test_the_servers_errors_become_exceptions(client: Client, node: FakeNode) -> None:
    with pytest.raises(Invalid, match="a key has"):
        client.put("", "v")
    with pytest.raises(Invalid, match="rejected the parameter revision"):
        client.get("k", revision=-1)
    node.unreadable = Trimmed(9)
    with pytest.raises(Trimmed, match="before revision 9"):
        client.get("k", revision=3)


@pytest.fixture
def real_node(tmp_path: Path) -> Iterator[Node]:
    node = Node(tmp_path / "node1", {"name": "node1", "members": {"node1": ""}})
    node.start()
    node.wait_until_up()
    yield node
    node.kill()


@pytest.mark.system
def test_no_step_is_lost_while_a_node_is_restarted(
    make_client: MakeClient, real_node: Node
) -> None:
    """A watch that began before sees each step once."""
    with make_client(real_node.socket, timeout=20) as client:
        client.put("count", "0")
        with client.watch("count", timeout=20) as changes:
            for step in range(60):
                if step in {20, 40}:
                    real_node.stop()
                    real_node.start()
                _add_one(client)
            seen = [event.text for _ in range(60) for event in next(changes).events]
        item = client.get("count")
    assert item is not None
    assert (item.text, item.version) == ("60", 61)
    assert seen == [str(step) for step in range(1, 61)]


def _add_one(client: Client) -> None:
    item = client.get("count")
    assert item is not None
    same = Compare("count", modified=item.modified)
    assert client.txn([same], [Put("count", str(int(item.text) + 1))])
