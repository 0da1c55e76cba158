"""Looks into the states of running nodes."""

from contextlib import closing

import msgspec

from raftd.state_machine import database, features
from raftd.state_machine.state_hash import Context
from tests.compatibility.upgrade.elections import despite_elections
from tests.support.waiting import wait_until


def context_of(node):
    with closing(database.connect(node.data / "state" / "kv.db", mode="ro")) as connection:
        stored = database.context(connection)
    return msgspec.msgpack.decode(stored, type=Context) if stored else Context()


def has_new_level(node):
    return context_of(node).level == features.SUPPORTED


def wait_until_equal(cluster, level=features.SUPPORTED):
    """Until all nodes have the same hashes of log and tables, at this feature level."""

    def are_equal():
        one, *others = set(map(context_of, cluster))
        return not others and one.tables.time_ms and one.tables.hash

    cluster.wait_for_leader()
    for node in cluster:  # a node that has caught up no longer replaces the file by a snapshot
        with node.client() as client:
            despite_elections(client.get, "any", 60_000)
    wait_until(lambda: all(context_of(node).level == level for node in cluster), "the level rises")
    wait_until(are_equal, "all nodes have the same hashes")
