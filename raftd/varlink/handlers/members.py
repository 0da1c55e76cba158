"""The part of io.raftd.Node that changes or drains members."""

from __future__ import annotations

import msgspec

from raftd.api.api import Api
from raftd.api.base.limits import DEFAULT_TIMEOUT_MS, timeout_seconds
from raftd.errors import NoSuchMember
from raftd.raft.changes import (
    AddMember,
    DemoteMember,
    MembershipChange,
    PromoteMember,
    RemoveMember,
    ReplaceMember,
    SetAddress,
)
from raftd.varlink.handlers.call import Call, Reply, invalid
from raftd.varlink.protocol import NODE, CallError


class Members:
    def __init__(self, api: Api) -> None:
        self._members = api.members
        self._cluster = api.cluster
        self._metrics = api.metrics
        self._health = api.health

    async def change_members(
        self,
        call: Call,
        action: str,
        name: str,
        new_name: str | None,
        address: str | None,
        learner: bool | None,
        dry_run: bool | None,
        force: bool | None,
        timeout_ms: int | None,
    ) -> Reply:
        try:
            report, file = await self._members.change(
                _change(action, name, new_name, address, learner=learner is True),
                dry_run=dry_run is True,
                force=force is True,
                caller=call.caller,
                timeout=timeout_seconds(timeout_ms, DEFAULT_TIMEOUT_MS),
            )
        except NoSuchMember:
            raise CallError(f"{NODE}.NoSuchMember", {"name": name}) from None
        return {"report": as_change(report, file)}

    async def revoke_certificates(self, call: Call, revoked: str, timeout_ms: int | None) -> Reply:
        timeout = timeout_seconds(timeout_ms, DEFAULT_TIMEOUT_MS)
        index = await self._members.revoke_certificates(
            revoked, caller=call.caller, timeout=timeout
        )
        return {"index": index}

    async def drain(
        self, call: Call, name: str | None, force: bool | None, timeout_ms: int | None
    ) -> Reply:
        return await self._drain(call, name, timeout_ms, drained=True, force=force is True)

    async def undrain(self, call: Call, name: str | None, timeout_ms: int | None) -> Reply:
        return await self._drain(call, name, timeout_ms, drained=False, force=False)

    async def _drain(
        self, call: Call, name: str | None, timeout_ms: int | None, *, drained: bool, force: bool
    ) -> Reply:
        timeout = timeout_seconds(timeout_ms, DEFAULT_TIMEOUT_MS)
        try:
            who = await self._cluster.drain(
                name, drained=drained, force=force, caller=call.caller, timeout=timeout
            )
        except NoSuchMember:
            raise CallError(f"{NODE}.NoSuchMember", {"name": name or ""}) from None
        return {"name": who}


def as_change(report: msgspec.Struct, file: str | None) -> Reply:
    """Convert a report to the interface's Change type."""
    fields = msgspec.structs.asdict(report)
    del fields["join"], fields["addresses"]
    return {**fields, "configuration_file": file}


def _change(
    action: str, name: str, new_name: str | None, address: str | None, *, learner: bool
) -> MembershipChange:
    """Build the membership change. Raises CallError (InvalidParameter) if a parameter is absent."""
    if address is None and action in {"add", "replace", "set_address"}:
        raise invalid("address")
    if new_name is None and action == "replace":
        raise invalid("new_name")
    changes: dict[str, MembershipChange] = {
        "add": AddMember(name, address or "", voter=not learner),
        "promote": PromoteMember(name),
        "demote": DemoteMember(name),
        "remove": RemoveMember(name),
        "replace": ReplaceMember(name, new_name or "", address or ""),
        "set_address": SetAddress(name, address or ""),
    }
    return changes[action]
