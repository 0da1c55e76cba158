"""`mark`: records that the run of a job on this node's host has ended without a result.

A tracked run keeps all hosts from starting the job. Only its own host can see that its process was
killed, or that its service stopped while the result could not be written.
"""

from __future__ import annotations

import time

from raftd import job_host
from raftd.api.base.access import DAEMON
from raftd.api.kv.store import Store
from raftd.state_machine.kv.commands import Compare, Put, Txn
from raftd.state_machine.kv.queries import Item
from raftd.workloads import jobs, keys
from raftd.workloads.jobs import Run, Sighting


async def mark(store: Store, node: str, boot: str, *, timeout: float) -> None:
    """Mark the lost runs of this node. `boot` is the host's boot ID, or empty if it is unknown.

    Raises CallFailed."""
    after = None
    while True:
        page = await store.range(
            keys.JOBS.encode(), after=after, stale=True, caller=DAEMON, timeout=timeout
        )
        for item in page.items:
            run = await _tracked_run(store, item, timeout)
            if run is not None and run.node == node and (lost := _why_lost(run, boot)):
                is_unchanged = Compare(item.key, "modified", "=", run.revision)
                put = Put(item.key, jobs.encode(run._replace(lost=lost)))
                await store.txn(Txn((is_unchanged,), (put,)), caller=DAEMON, timeout=timeout)
        if not page.more:
            return
        after = page.items[-1].key


async def _tracked_run(store: Store, item: Item, timeout: float) -> Run | None:
    """Return the run in a job's key if it is tracked and open. Only the history has its node."""
    try:
        if not jobs.read(item.value, "", 0, item.modified).is_tracked:
            return None
        history = await store.history(item.key, limit=1, stale=True, caller=DAEMON, timeout=timeout)
        if not history.events:
            return None
        last = history.events[0]
        run = jobs.read(last.value or b"", last.node, last.time_ms, last.revision)
    except ValueError:
        return None
    return run if run.blocks_schedule else None


def _why_lost(run: Run, boot: str) -> str | None:
    has_rebooted = bool(boot and run.boot) and boot != run.boot
    if has_rebooted:
        return jobs.why_lost(run, Sighting(boot=boot))
    is_alive = job_host.is_alive(run)
    age_ms = time.time_ns() // 1_000_000 - run.started_ms
    if is_alive is None and age_ms >= run.every_ms:
        return f"it has taken a whole period in a container that {run.node} cannot inspect"
    return jobs.why_lost(run, Sighting(is_alive=is_alive))
