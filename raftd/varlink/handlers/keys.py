"""The part of io.raftd.Node for tokens and the members' own keys."""

from __future__ import annotations

from raftd.api.api import Api
from raftd.api.base.limits import DEFAULT_TIMEOUT_MS, timeout_seconds
from raftd.errors import NoSuchMember
from raftd.raft.changes import AddMember, ReplaceMember
from raftd.varlink.handlers.call import Call, Reply
from raftd.varlink.handlers.members import Members, as_change
from raftd.varlink.protocol import NODE, CallError


class MembersWithKeys(Members):
    def __init__(self, api: Api) -> None:
        super().__init__(api)
        self._keys = api.keys

    async def invite_member(
        self,
        call: Call,
        name: str,
        address: str,
        replaces: str | None,
        learner: bool | None,
        dry_run: bool | None,
        force: bool | None,
        timeout_ms: int | None,
    ) -> Reply:
        try:
            report, token = await self._keys.invite(
                AddMember(name, address, voter=not learner)
                if replaces is None
                else ReplaceMember(replaces, name, address),
                dry_run=dry_run is True,
                force=force is True,
                caller=call.caller,
                timeout=timeout_seconds(timeout_ms, DEFAULT_TIMEOUT_MS),
            )
        except NoSuchMember:
            raise CallError(f"{NODE}.NoSuchMember", {"name": replaces}) from None
        return {"report": as_change(report, None), "token": token}

    async def new_token(self, call: Call, name: str, timeout_ms: int | None) -> Reply:
        timeout = timeout_seconds(timeout_ms, DEFAULT_TIMEOUT_MS)
        try:
            token, joined = await self._keys.token(name, caller=call.caller, timeout=timeout)
        except NoSuchMember:
            raise CallError(f"{NODE}.NoSuchMember", {"name": name}) from None
        return {"token": token, "joined": joined}

    async def renew_keys(self, call: Call, first: bool | None, timeout_ms: int | None) -> Reply:
        timeout = timeout_seconds(timeout_ms, DEFAULT_TIMEOUT_MS)
        index = await self._keys.renew(first=first is True, caller=call.caller, timeout=timeout)
        return {"index": index}
