"""The CA bundle: the certificates with which etcd clients verify the members."""

from __future__ import annotations

from raftd.api.auth.client_list import PORTS, ports_in
from raftd.api.base.access import MONITOR
from raftd.api.kv.endpoints import Endpoints
from raftd.api.kv.store import Store
from raftd.workloads.keys import ETCD_EXPORTED


async def authorities(
    store: Store, endpoints: Endpoints, timeout: float, *, stale: bool
) -> dict[str, bytes]:
    """Return the CAs (PEM) of the current members, sorted by name. Raises CallFailed."""
    page = await store.range(PORTS, stale=stale, caller=MONITOR, timeout=timeout)
    ports = ports_in(item.value for item in page.items)
    stored = {member: port.authority.encode() for member, port in ports.items() if port.authority}
    if not stored:
        return {}
    by_name = {}
    for member in await endpoints.known_members(timeout):
        if member.urls and member.id in stored:
            by_name[member.name] = stored[member.id]
    return dict(sorted(by_name.items()))


async def not_exported(store: Store, endpoints: Endpoints, timeout: float) -> list[str]:
    """Return the members whose CA an administrator's last export lacks. Raises CallFailed."""
    key = ETCD_EXPORTED.encode()
    last = await store.get(key, stale=True, caller=MONITOR, timeout=timeout)
    if not last:
        return []
    current = await authorities(store, endpoints, timeout, stale=True)
    return [name for name, pem in current.items() if pem not in last.value]
