"""io.raftd.Snapshots: takes, lists and sends snapshots."""

from __future__ import annotations

from raftd.api.admin.cluster import Cluster
from raftd.api.base.limits import timeout_seconds
from raftd.varlink.handlers.call import Call, Reply
from raftd.varlink.protocol import EXPECTED_MORE, CallError

PIECE = 256 << 10
"""The snapshot bytes in one reply."""
CATCH_UP_MS = 3000
"""How long Take waits for a quorum by default. Without a quorum, the snapshot must still be done
before a client with the usual timeout of 5 seconds gives up."""


class Snapshots:
    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster

    async def take(self, call: Call, timeout_ms: int | None) -> Reply:
        timeout = timeout_seconds(timeout_ms, CATCH_UP_MS)
        snapshot, reason = await self._cluster.take_snapshot(caller=call.caller, timeout=timeout)
        return {"snapshot": snapshot, "stale": reason is not None, "stale_reason": reason}

    async def reseed(self, call: Call) -> Reply:
        reseeded = await self._cluster.reseed(caller=call.caller)
        return {"snapshot": reseeded.snapshot, "saved_in": reseeded.saved_in}

    def list(self, call: Call) -> Reply:
        return {"snapshots": self._cluster.snapshots(caller=call.caller)}

    async def fetch(self, call: Call, at: int | None) -> Reply:
        if call.send is None:
            raise CallError(EXPECTED_MORE)
        async with self._cluster.state(at, caller=call.caller) as state:
            await call.send({"snapshot": state.info})
            offset = 0
            while True:
                piece = await state.read(offset, PIECE)
                offset += len(piece)
                if offset >= state.info.size or not piece:
                    return {"data": piece}
                await call.send({"data": piece})
