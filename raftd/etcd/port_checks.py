"""`PortChecks` reports an etcd port that works, but that some clients cannot fail over to."""

from __future__ import annotations

from contextlib import suppress
from urllib.parse import urlsplit

import trio

from raftd.api.api import Api
from raftd.api.auth.publishing import TIMEOUT
from raftd.config.urls import parse_url
from raftd.errors import CallFailed
from raftd.etcd.admission import Admission
from raftd.findings import Fact

INTERVAL_S = 15.0


class PortChecks:
    def __init__(self, api: Api, admission: Admission) -> None:
        self._api = api
        self._admission = admission
        self._facts: list[Fact] = []

    async def run(self) -> None:
        self._api.health.add_source(lambda: self._facts)
        while True:
            await trio.sleep(INTERVAL_S)
            with suppress(CallFailed, ValueError):  # ValueError: root has stored an invalid URL
                causes = [await self._refused_logins(), await self._unusable_urls()]
                self._facts = [Fact("port-unusable", cause) for cause in causes if cause]

    async def _refused_logins(self) -> str | None:
        if not self._admission.has_passwords:
            return None
        ports = (await self._api.clients.ports(stale=True, timeout=TIMEOUT)).values()
        needs = {
            each.member: each.needs_certificate for each in ports if each and not each.plaintext
        }
        if not needs.get(self._api.endpoints.id) or all(needs.values()):
            return None
        advice = "set allow_no_certificate = true in [etcd]"
        return f"unlike other members, it rejects etcd clients that have only a password; {advice}"

    async def _unusable_urls(self) -> str | None:
        """Patroni replaces its configured addresses with those that the members advertise."""
        members = await self._api.endpoints.known_members(TIMEOUT)
        others = [each for each in members if each.id != self._api.endpoints.id]
        if others and not any(each.urls for each in others):
            own = (parse_url(url) for each in members for url in each.urls)
            if not all(each.is_loopback for each in own):
                return "no other member has an etcd port, so etcd clients depend on this node"
        for member in others:
            for url in member.urls:
                try:
                    await trio.socket.getaddrinfo(urlsplit(url).hostname, None)
                except OSError:
                    return f"etcd clients on this host cannot resolve {url} of {member.name}"
        return None
