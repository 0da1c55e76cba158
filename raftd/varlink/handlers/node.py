"""io.raftd.Node: this node, its log, and its view of the cluster."""

from __future__ import annotations

import trio

from raftd import __version__
from raftd.api.base.limits import DEFAULT_TIMEOUT_MS, STATUS_TIMEOUT_MS, timeout_seconds
from raftd.errors import NoSuchMember
from raftd.varlink.handlers.call import Call, Reply, invalid
from raftd.varlink.handlers.clients import MembersAndClients
from raftd.varlink.protocol import EXPECTED_MORE, CallError
from raftd.varlink.protocol import NODE as INTERFACE

DEFAULT_COUNT = 100
MAX_COUNT = 10_000
"""The limit on entries in one reply. With "more" there is no limit, and each reply has one PAGE."""
PAGE = 1000


class NodeCalls(MembersAndClients):
    async def get_status(self, call: Call, timeout_ms: int | None) -> Reply:
        timeout = timeout_seconds(timeout_ms, STATUS_TIMEOUT_MS)
        return {"status": await self._health.status(caller=call.caller, timeout=timeout)}

    async def get_metrics(self, call: Call, timeout_ms: int | None) -> Reply:
        timeout = timeout_seconds(timeout_ms, STATUS_TIMEOUT_MS)
        metrics, status = await self._metrics.collect(caller=call.caller, timeout=timeout)
        return {"metrics": metrics, "status": status}

    def get_version(self, _: Call) -> Reply:
        return {
            "version": __version__,
            "node": self._cluster.name,
            "cluster_id": self._cluster.cluster_id,
            "node_id": self._cluster.node_id,
        }

    async def get_events(self, call: Call, timeout_ms: int | None) -> Reply:
        timeout = timeout_seconds(timeout_ms, STATUS_TIMEOUT_MS)
        return {"records": await self._cluster.events(caller=call.caller, timeout=timeout)}

    async def transfer_leadership(
        self, call: Call, name: str | None, timeout_ms: int | None
    ) -> Reply:
        timeout = timeout_seconds(timeout_ms, DEFAULT_TIMEOUT_MS)
        try:
            leader = await self._cluster.transfer_leadership(
                name, caller=call.caller, timeout=timeout
            )
        except NoSuchMember:
            raise CallError(f"{INTERFACE}.NoSuchMember", {"name": name or ""}) from None
        return {"leader": leader}

    async def reload(self, call: Call) -> Reply:
        await self._cluster.reload(caller=call.caller)
        return {}

    def get_log_info(self, call: Call) -> Reply:
        return {"info": self._cluster.log_info(caller=call.caller)}

    async def get_log_entry(self, call: Call, index: int) -> Reply:
        entry, payload = await self._cluster.log_entry(index, caller=call.caller)
        return {"entry": entry, "payload": payload}

    async def verify_log(self, call: Call) -> Reply:
        async def send_progress(done_bytes: int, total_bytes: int) -> None:
            if call.send is not None:
                await call.send({"done_bytes": done_bytes, "total_bytes": total_bytes})

        result = await self._cluster.verify_log(send_progress, caller=call.caller)
        size = result.size_bytes
        return {"done_bytes": size, "total_bytes": size, "verification": result}

    async def read_log(
        self, call: Call, first: int | None, count: int | None, follow: bool | None
    ) -> Reply:
        if first is not None and first < 1:
            raise invalid("first")
        count = DEFAULT_COUNT if count is None else count
        if count < 0 or (count > MAX_COUNT and call.send is None):
            raise invalid("count")
        if follow:
            return await self._follow(call, first, count)
        return {"entries": await self._read(call, first, count)}

    async def _read(self, call: Call, first: int | None, count: int) -> list[object]:
        """Return the entries. With "more", send them in pages and return only the last page."""
        info = self._cluster.log_info(caller=call.caller)
        first = max(info.first_index, info.last_index - count + 1 if first is None else first)
        last = min(info.last_index, first + count - 1)
        entries: list[object] = []
        while first <= last:
            if entries and call.send is not None:
                await call.send({"entries": entries})
                entries = []
            page = await self._cluster.log_entries(
                first, min(PAGE, last - first + 1), caller=call.caller
            )
            if not page:
                break
            entries += page
            first = page[-1].index + 1
            await trio.lowlevel.checkpoint()
        return entries

    async def _follow(self, call: Call, first: int | None, count: int) -> Reply:
        if call.send is None:
            raise CallError(EXPECTED_MORE)
        follower = self._cluster.log_follower(first, count, caller=call.caller)
        while True:
            entries = await follower.next()
            for start in range(0, len(entries), PAGE):
                await call.send({"entries": entries[start : start + PAGE]})
