"""The CA bundle: the certificates with which etcd clients verify the members."""

from __future__ import annotations

from raftd.api.auth.client_list import PORTS, ports_in
from raftd.api.diagnosis.health import MONITOR
from raftd.api.kv.endpoints import Endpoints
from raftd.api.kv.store import Store
from raftd.findings import CLUSTER, Finding, finding
from raftd.workloads.keys import ETCD_EXPORTED


async def authorities(
    store: Store, endpoints: Endpoints, timeout: float, *, stale: bool
) -> dict[str, bytes]:
    """Return the CAs (PEM) of the current members, sorted by name. Raises CallFailed."""
    page = await store.range(PORTS, stale=stale, caller=MONITOR, timeout=timeout)
    ports = ports_in(item.value for item in page.items)
    stored = {member: port.authority.encode() for member, port in ports.items() if port.authority}
    members = await endpoints.known_members(timeout) if stored else []
    return dict(sorted((e.name, stored[e.id]) for e in members if e.urls and e.id in stored))


async def findings(store: Store, endpoints: Endpoints, timeout: float) -> list[Finding]:
    """Report the members whose CA an administrator's last export lacks. Raises CallFailed."""
    key = ETCD_EXPORTED.encode()
    if not (last := await store.get(key, stale=True, caller=MONITOR, timeout=timeout)):
        return []
    current = await authorities(store, endpoints, timeout, stale=True)
    names = ", ".join(name for name, pem in current.items() if pem not in last.value)
    cause = f"the last exported CA bundle lacks {names}; give the etcd clients a new one"
    command = "raftctl clients ca > ca.pem"
    return [finding("bundle-outdated", CLUSTER, cause, command)] if names else []
