"""`register`: records this node as a host of the jobs whose drop-ins its host has.

`raftctl once --install` cannot do that without a running node. The job's own start may never do it
either, because a condition of the service can skip every start on a standby.
"""

from __future__ import annotations

import trio

from raftd.api.auth.publishing import RETRY_INTERVAL, set_key
from raftd.api.kv.store import Store
from raftd.errors import CallFailed
from raftd.node.diagnosis import inventory
from raftd.workloads.host_records import JobHost, job_key


async def register(node: str, store: Store) -> None:
    """Write the keys that are missing, as soon as there is a quorum."""
    while True:
        services = await trio.to_thread.run_sync(
            inventory.installed_jobs, node, abandon_on_cancel=True
        )
        try:
            for job, service in services.items():
                value = JobHost(service).encode().encode()
                await set_key(store, job_key(job, node).encode(), value, stale=False)
        except CallFailed:
            await trio.sleep(RETRY_INTERVAL)
        else:
            return
