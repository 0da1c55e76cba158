"""`publish_node`: the task that writes what raftctl on other hosts must know about this node.

    raftd/drained/NODE   exists while the node is drained, so that units leave its host
    raftd/boots/NODE     the host's boot id, if there are jobs or agents, which may be of an
                         earlier boot
    raftd/jobs/NAME      that a run on this host is lost: see lost_runs.py
    raftd/etcd/members/NODE   the URLs of its etcd port, if it has one: see endpoints.py

A drain needs no quorum. Its key is written once a quorum is available. The leader deletes the key
after the node has been removed. For a node that cannot be reached, `raftctl drain` writes the key
with the value DRAIN_REQUESTED, and the node drains itself when it sees that value. The node deletes
the note of a drain that has ended, even if it was drained again before it could delete its key.
"""

from __future__ import annotations

import trio

from raftd.api.auth import lost_runs
from raftd.api.base.access import DAEMON
from raftd.api.kv.endpoints import MEMBERS
from raftd.api.kv.store import Store
from raftd.errors import CallFailed
from raftd.node.node import Node
from raftd.raft.configuration import Configuration
from raftd.state_machine.kv.queries import Item
from raftd.workloads import drain_notes, keys

DRAINED = keys.DRAINED.encode()
DRAIN_NOTES = drain_notes.DRAIN_NOTES.encode()
BOOTS = keys.BOOTS.encode()
TIMEOUT = 5.0
RETRY_INTERVAL = 1.0
POLL_INTERVAL = 10.0
"""Seconds between checks that restore a key if somebody else has changed it."""


async def publish_node(
    node: Node, store: Store, boot: bytes | None, urls: bytes | None = None
) -> None:
    """Keep this node's keys up to date until cancelled. `boot` is None if the ID is unknown."""
    name = node.name.encode()
    state = node.core.state
    is_routine = False  # A periodic check may use a stale read.
    swept = None  # the configuration for which this node has deleted the drains of former members
    boot_id = (boot or b"").decode()
    handled_undrains = 0
    while True:
        drained = node.core.disk.standing.drained
        undrains = node.leadership.undrains
        try:
            await _publish_drain(node, store, stale=is_routine)
            if undrains != handled_undrains:
                await set_key(store, DRAIN_NOTES + name, None, stale=False)
                handled_undrains = undrains
            await set_key(store, MEMBERS + name, urls, stale=True)
            if boot and (await _has_keys(store, keys.JOBS) or await _has_keys(store, keys.AGENTS)):
                await set_key(store, BOOTS + name, boot, stale=False)
            await lost_runs.mark(store, node.name, boot_id, timeout=TIMEOUT)
            members = state.configuration
            if state.leader == node.name and members != swept:
                await _delete_former_drains(store, members)
                swept = members
        except CallFailed:
            await trio.sleep(RETRY_INTERVAL)
            continue
        boot = None  # it is published at most once in each run of the daemon
        with trio.move_on_after(POLL_INTERVAL) as pause:
            if drained == node.core.disk.standing.drained:
                await node.leadership.drain_changed.park()
        is_routine = pause.cancelled_caught


async def _delete_former_drains(store: Store, members: Configuration) -> None:
    """Delete the drain keys of the nodes that are no longer members."""
    for prefix in (DRAINED, DRAIN_NOTES):
        page = await store.range(prefix, caller=DAEMON, timeout=TIMEOUT)
        for item in page.items:
            name = item.key.removeprefix(prefix).decode(errors="replace")
            if not members.has(name):
                await store.delete(item.key, caller=DAEMON, timeout=TIMEOUT)


async def _publish_drain(node: Node, store: Store, *, stale: bool) -> None:
    """Follow a request to drain this node, and publish whether the node is drained."""
    key = DRAINED + node.name.encode()
    item = await store.get(key, stale=stale, caller=DAEMON, timeout=TIMEOUT)
    if stale and _is_request(item):  # an undrain may have withdrawn the request
        item = await store.get(key, caller=DAEMON, timeout=TIMEOUT)
    if _is_request(item):
        await node.drain(None, drained=True, force=True, timeout=TIMEOUT)
    await _replace(store, key, item, b"" if node.core.disk.standing.drained else None)


def _is_request(item: Item | None) -> bool:
    return item is not None and item.value == keys.DRAIN_REQUESTED.encode()


async def _has_keys(store: Store, prefix: str) -> bool:
    page = await store.range(prefix.encode(), limit=1, caller=DAEMON, timeout=TIMEOUT)
    return bool(page.items)


async def set_key(store: Store, key: bytes, value: bytes | None, *, stale: bool) -> None:
    """Set the key unless it already has this value. None deletes the key."""
    item = await store.get(key, stale=stale, caller=DAEMON, timeout=TIMEOUT)
    await _replace(store, key, item, value)


async def _replace(store: Store, key: bytes, item: Item | None, value: bytes | None) -> None:
    if value is None and item is not None:
        await store.delete(key, caller=DAEMON, timeout=TIMEOUT)
    elif value is not None and (item is None or item.value != value):
        await store.put(key, value, caller=DAEMON, timeout=TIMEOUT)
