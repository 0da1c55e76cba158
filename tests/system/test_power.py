"""Power failures, and file systems that fail while the machine keeps running."""

from __future__ import annotations

import contextlib
import os
import sqlite3

from tests.support.daemons.client import encode
from tests.support.daemons.cluster import Cluster
from tests.support.daemons.node import Node
from tests.system.power import lose_power, mount_again, shut_down, write_early
from tests.system.small_disk import mounted

KEYS = 3000


def test_nothing_acknowledged_is_lost_when_all_lose_power_or_their_disks() -> None:
    """pitfall 64, 68: `python -m tests.system.power` does this more often."""
    lose_power(1)


def test_no_write_is_lost_when_a_file_system_fails_with_a_partly_written_state() -> None:
    """The machine keeps running, and the kernel has written only one page of the state: the one
    with the last applied index. pitfall 65, 91"""
    with Cluster(1) as cluster:
        node = cluster["node1"]
        cluster.belongings.enter_context(mounted("ext4", node.data, 300, journal=True))
        cluster.start()
        fill(node)
        put(cluster, "old")
        restart(cluster)  # brings SQLite's log into the file
        os.sync()
        put(cluster, "new")
        restart(cluster)
        node.kill()
        page, size = page_of_position(node)
        write_early(node.data / "state" / "kv.db", page * size, size)
        shut_down(node)
        mount_again(node)
        cluster.start()
        with node.client() as client:
            assert client.get("lock") == "new"


def fill(node: Node) -> None:
    """Write so much that "lock" is far from the first pages, as the kernel writes pages
    together."""
    with node.client() as client:
        for number in range(KEYS):
            client.send("KV.Put", key=encode(f"a/{number:05}"), value=encode("x" * 900))
        for _ in range(KEYS):
            client.receive()


def put(cluster: Cluster, value: str) -> None:
    with cluster["node1"].client() as client:
        client.put("lock", value)


def restart(cluster: Cluster) -> None:
    cluster["node1"].kill()
    cluster.start()


def page_of_position(node: Node) -> tuple[int, int]:
    """The number of this page, from 0, and the size of a page."""
    uri = f"file:{node.data}/state/kv.db?immutable=1"
    with contextlib.closing(sqlite3.connect(uri, uri=True)) as connection:
        statement = "SELECT rootpage FROM sqlite_schema WHERE name = 'position'"
        (page,) = connection.execute(statement).fetchone()
        (size,) = connection.execute("PRAGMA page_size").fetchone()
    return page - 1, size
