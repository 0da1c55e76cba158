"""`Members` changes the membership and revokes certificates. Its methods raise CallFailed."""

from __future__ import annotations

from contextlib import suppress

import msgspec

from raftd import pem
from raftd.api.base.access import Action, Caller, check
from raftd.api.base.limits import STATUS_TIMEOUT_MS
from raftd.config import join, shared, short_address
from raftd.errors import Invalid, NoSuchMember, Refused
from raftd.node.admin.members import checked
from raftd.node.node import Node
from raftd.raft.changes import (
    AddMember,
    MembershipChange,
    RemoveMember,
    ReplaceMember,
    RevokeCertificates,
    SetAddress,
)
from raftd.raft.key_changes import KeyChange
from raftd.raft.refusals import no_member
from raftd.reports import ChangeReport
from raftd.setting_table import InvalidSetting
from raftd.wire.address import Address, all_encrypted
from raftd.wire.address import parse as parse_address


class Members:
    def __init__(self, node: Node) -> None:
        self._node = node

    async def change(
        self,
        change: MembershipChange,
        *,
        dry_run: bool,
        force: bool,
        caller: Caller,
        timeout: float,
    ) -> tuple[ChangeReport, str | None]:
        """Change the membership. Returns the report, and the configuration file of a new member."""
        check(caller, Action.ADMINISTER)
        assert not isinstance(change, RevokeCertificates | KeyChange)
        name = change.name
        try:
            change = checked(self._expanded(change))
        except (InvalidSetting, Refused) as error:
            raise Invalid(str(error)) from None
        report = await self._node.change_members(
            change, dry_run=dry_run, force=force, timeout=timeout
        )
        if report.refused == no_member(name):
            raise NoSuchMember(report.refused)
        file = None
        if report.join:
            file = join.configuration_file(
                change.by if isinstance(change, ReplaceMember) else name,
                join.parse(report.join),
                report.addresses,
                shared.lacking(self._node.shared_settings()),
            )
        warnings = (*report.warnings, *await self._about_encryption(change, name, report))
        return msgspec.structs.replace(report, warnings=warnings), file

    def _expanded(self, change: MembershipChange) -> MembershipChange:
        """Return the change with a URL instead of HOST or HOST:PORT. Raises InvalidSetting."""
        if not isinstance(change, SetAddress) or "://" in change.address:
            return change
        current = self._node.core.state.configuration.addresses.get(change.name, "")
        return SetAddress(change.name, short_address.changed(change.address, current))

    async def revoke_certificates(self, revoked: str, *, caller: Caller, timeout: float) -> int:
        """Make all nodes reject the certificates in this list (PEM). Returns the entry's index."""
        check(caller, Action.ADMINISTER)
        with suppress(pem.PemError):  # the leader explains why it rejects such a text
            revoked = pem.extract(revoked.encode(), pem.REVOCATION_LIST)
        report = await self._node.change_members(
            RevokeCertificates(revoked), dry_run=False, force=False, timeout=timeout
        )
        if report.index is None:
            raise Refused(report.refused or "nothing was changed")
        return report.index

    async def _about_encryption(
        self, change: MembershipChange, name: str, report: ChangeReport
    ) -> list[str]:
        """Return warnings for a cluster in which all others use encryption: about a new address
        without it, and about the certificate of a member that leaves."""
        own = _new_address(change)
        leaves = isinstance(change, RemoveMember | ReplaceMember) and report.refused is None
        if self._node.has_own_keys or (not leaves and (own is None or own.is_encrypted)):
            return []
        addresses = report.addresses
        if not addresses:  # nothing was done
            status = await self._node.status(timeout=STATUS_TIMEOUT_MS / 1000)
            addresses = {member.name: member.address for member in status.members}
        changed = {name, change.by if isinstance(change, ReplaceMember) else ""}
        others = [url for name, url in addresses.items() if url and name not in changed]
        if not all_encrypted(others):
            return []
        warnings = []
        if own is not None and not own.is_encrypted:
            warnings.append(
                f"{own} is not encrypted: use tls+tcp://, or set allow_plaintext = true on all"
                " members"
            )
        if leaves:
            warnings.append(
                f"the certificate of {name} remains valid. On the host that has ca.key, run"
                f" `raftd certificates --revoke {name}`, then `raftctl members revoke crl.pem`"
            )
        return warnings


def _new_address(change: MembershipChange) -> Address | None:
    """Return the address that the change gives to a member, if any."""
    match change:
        case AddMember() | ReplaceMember() | SetAddress():
            return parse_address(change.address)
    return None
