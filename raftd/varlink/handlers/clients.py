"""The part of io.raftd.Node for the list of remote clients."""

from __future__ import annotations

import hashlib

from raftd.api.api import Api
from raftd.api.auth.client_list import Client
from raftd.api.auth.clients import certificates_in
from raftd.api.base.limits import DEFAULT_TIMEOUT_MS, timeout_seconds
from raftd.varlink.handlers.call import Call, Reply, from_base64
from raftd.varlink.handlers.keys import MembersWithKeys


class MembersAndClients(MembersWithKeys):
    def __init__(self, api: Api) -> None:
        super().__init__(api)
        self._clients = api.clients

    async def add_client(
        self,
        call: Call,
        name: str,
        certificates: str | None,
        all: bool | None,  # noqa: A002 - the interface's name
        read: list[str] | None,
        write: list[str] | None,
        timeout_ms: int | None,
        password: str | None,
        common_name: bool | None,
        if_changed: bool | None,
    ) -> Reply:
        wanted = Client(
            certificates=() if certificates is None else certificates_in(certificates),
            all=all is True,
            read=_prefixes("read", read),
            write=_prefixes("write", write),
            common_name=common_name is True,
        )
        timeout = timeout_seconds(timeout_ms, DEFAULT_TIMEOUT_MS)
        client, before, warnings = await self._clients.add(
            name, wanted, password, if_changed=bool(if_changed), caller=call.caller, timeout=timeout
        )
        outcome = {"existed": before is not None, "changed": client != before}
        return {"client": _as_reply(name, client), **outcome, "warnings": warnings}

    async def remove_client(self, call: Call, name: str, timeout_ms: int | None) -> Reply:
        timeout = timeout_seconds(timeout_ms, DEFAULT_TIMEOUT_MS)
        existed = await self._clients.remove(name, caller=call.caller, timeout=timeout)
        return {"existed": existed, "warnings": []}

    async def list_clients(self, call: Call, stale: bool | None, timeout_ms: int | None) -> Reply:
        timeout = timeout_seconds(timeout_ms, DEFAULT_TIMEOUT_MS)
        clients = await self._clients.listed(
            stale=stale is True, caller=call.caller, timeout=timeout
        )
        return {"clients": [_as_reply(name, client) for name, client in clients.items()]}

    async def list_authorities(self, call: Call, timeout_ms: int | None) -> Reply:
        timeout = timeout_seconds(timeout_ms, DEFAULT_TIMEOUT_MS)
        pems = await self._clients.authorities(caller=call.caller, timeout=timeout)
        rows = [{"member": name, "certificate": pems[name] or None} for name in sorted(pems)]
        return {"authorities": rows}


def _prefixes(parameter: str, encoded: list[str] | None) -> tuple[bytes, ...]:
    """Decode a list of prefixes, and return them sorted and without duplicates."""
    prefixes = {from_base64(parameter, text) for text in encoded or ()}
    return tuple(sorted(prefixes))


def _as_reply(name: str, client: Client) -> Reply:
    return {
        "name": name,
        "fingerprints": [hashlib.sha256(each).hexdigest() for each in client.certificates],
        "all": client.all,
        "read": client.read,
        "write": client.write,
        "password": bool(client.password),
        "common_name": client.is_known_by_common_name,
    }
