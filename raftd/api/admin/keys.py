"""`MemberKeys` issues join tokens and rotates the members' keys. Its methods raise CallFailed."""

from __future__ import annotations

import msgspec

from raftd.api.base.access import Action, Caller, check
from raftd.config import short_address
from raftd.errors import Invalid, NoSuchMember, Refused
from raftd.node.admin.members import checked
from raftd.node.node import Node
from raftd.raft.changes import AddMember, ReplaceMember
from raftd.raft.key_changes import RenewKeys
from raftd.raft.refusals import no_member
from raftd.reports import ChangeReport
from raftd.setting_table import InvalidSetting


class MemberKeys:
    def __init__(self, node: Node) -> None:
        self._node = node

    async def invite(
        self,
        change: AddMember | ReplaceMember,
        *,
        dry_run: bool,
        force: bool,
        caller: Caller,
        timeout: float,
    ) -> tuple[ChangeReport, str | None]:
        """Admit a member at HOST or HOST:PORT. Returns the change report and the join token."""
        check(caller, Action.ADMINISTER)
        try:
            url = short_address.encrypted(change.address)
            change = msgspec.structs.replace(change, address=url)
            checked(change)
        except (InvalidSetting, Refused) as wrong:
            raise Invalid(str(wrong)) from None
        if not self._node.has_own_keys:
            raise Invalid(
                f"tcp:// or tls+tcp:// is missing; use an address such as {url}. Hosts can join"
                " with a token only after `raftctl members own-keys`"
            )
        report, token = await self._node.keys.joining.invite(
            change, dry_run=dry_run, force=force, timeout=timeout
        )
        if report.refused == no_member(change.name):
            raise NoSuchMember(report.refused)
        return report, token

    async def token(self, name: str, *, caller: Caller, timeout: float) -> tuple[str, bool]:
        """Return a new join token for a member, and whether the member has already joined."""
        check(caller, Action.ADMINISTER)
        return await self._node.keys.joining.token(name, timeout=timeout)

    async def renew(self, *, first: bool, caller: Caller, timeout: float) -> int | None:
        """Start a key rotation on all members. With `first`, they replace the keys from the CA.
        Returns the entry's index, or None if there was nothing to do."""
        check(caller, Action.ADMINISTER)
        report = await self._node.change_members(
            RenewKeys(first), dry_run=False, force=False, timeout=timeout
        )
        if report.refused is not None and not report.already:
            raise Refused(report.refused)
        return report.index
