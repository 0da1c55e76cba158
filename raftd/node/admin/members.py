"""Changes the membership: directly on the leader, and otherwise by a request to the leader.

A call returns when the change can no longer be lost. By then, a removal or demotion is complete.
A new member is still a learner, and becomes a voter when it is running and has caught up.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from itertools import pairwise
from typing import assert_never

import msgspec
import trio

from raftd.config import revocation, settings
from raftd.errors import Busy, CallFailed, NoQuorum, OutcomeUnknown, Refused
from raftd.node.admin import key_rules, transfers
from raftd.node.admin.assessment import assess, responding, with_spares
from raftd.node.admin.clocks import agreed_time_ms
from raftd.node.admin.status import StatusReporter
from raftd.node.core import Core
from raftd.node.peers.fallback import has_moved_to
from raftd.node.peers.peers import Peers
from raftd.node.requests.peer_calls import at_leader, attempt
from raftd.node.sessions.renewals import Renewals
from raftd.node.sessions.voter_changes import VoterChanges
from raftd.raft import changes, membership
from raftd.raft import raft as algorithm
from raftd.raft.changes import (
    AddMember,
    DemoteMember,
    MembershipChange,
    PromoteMember,
    RemoveMember,
    ReplaceMember,
    RevokeCertificates,
    SetAddress,
)
from raftd.raft.configuration import Configuration
from raftd.raft.key_changes import KeyChange, NewToken, RenewKeys, SetCertificates, UseToken
from raftd.raft.raft import NotLeader
from raftd.raft.refusals import ChangeRefused
from raftd.raft.state import Role
from raftd.raft.view import View
from raftd.reports import ChangeReport
from raftd.scheduler.future import Future
from raftd.setting_table import InvalidSetting
from raftd.wire.client_messages import MembersRequest, MembersResponse

RETRY_INTERVAL = 0.1
"""Seconds until the next attempt, if there is no leader."""

_decode_report = msgspec.msgpack.Decoder(ChangeReport).decode


class Members:
    def __init__(
        self, core: Core, peers: Peers, renewals: Renewals, status: StatusReporter
    ) -> None:
        self._core = core
        self._state = core.state
        self._peers = peers
        self._status = status
        self._voter_changes = VoterChanges(core, renewals)

    async def change(
        self, change: MembershipChange, *, dry_run: bool, force: bool, timeout: float
    ) -> ChangeReport:
        """Make the change, unless `dry_run` is set or it is refused, and return a report on it.

        Raises Refused (invalid names or addresses), NoQuorum, OutcomeUnknown, Busy. If the change
        would be unsafe, the report says so.
        """
        change = checked(change)
        deadline = trio.current_time() + timeout
        while True:
            try:
                return await self._change(change, dry_run, force, deadline)
            except NoQuorum:
                if trio.current_time() >= deadline:
                    raise
            with trio.move_on_at(min(deadline, trio.current_time() + RETRY_INTERVAL)):
                await self._core.roles_changed.park()

    async def _change(
        self, change: MembershipChange, dry_run: bool, force: bool, deadline: float
    ) -> ChangeReport:
        """Ask the leader to assess the change, and then to make it.

        If the second response is lost, for example because the leader removes itself, this node's
        own log shows whether the change was made."""
        try:
            report = await self._ask(change, True, force, deadline)
        except OutcomeUnknown as error:
            raise NoQuorum(str(error)) from error  # a dry run changes nothing
        if dry_run or _is_refused(report, force):
            return report
        before, _ = self._state.configurations[-1]
        term = self._state.current_term
        try:
            return await self._ask(change, False, force, deadline)
        except OutcomeUnknown:
            with trio.move_on_at(deadline):
                index = await self._find(change, before, term)
                if index is not None:
                    return self._done(report, change, index)
            raise

    async def _poll_excluded(self, voters: Iterable[str], deadline: float) -> dict[str, str]:
        """Poll these voters, and return `SpareVoters.excluded`. Raises NoQuorum."""
        left = max(0.001, deadline - trio.current_time())
        timeout = min(self._state.settings.election_timeout[0], left / 2)
        spares = await self._status.poll_spares(voters, timeout)
        if spares is None:
            raise NoQuorum("the leader changed or does not respond; nothing was done")
        return spares.excluded

    async def _ask(
        self, change: MembershipChange, dry_run: bool, force: bool, deadline: float
    ) -> ChangeReport:
        timeout = max(0.001, deadline - trio.current_time())
        request = MembersRequest(change, dry_run, force, int(timeout * 1000))
        response = await at_leader(
            self._core, self._peers, request, self.handle, MembersResponse, timeout
        )
        return _decode_report(response.report)

    async def _find(self, change: MembershipChange, before: int, term: int) -> int | None:
        """Wait for an entry after `before` that began this change, and until the change is
        complete. Returns the entry's index, or None once a leader after `term` has committed an
        entry without the change."""
        state = self._state
        if change == RemoveMember(state.name) and self._peers.trusted.roster is not None:
            # The others refuse this node from now on, so its log never shows the completed change.
            while not state.is_removed:  # noqa: ASYNC110 - a rare case, for a few seconds
                await trio.sleep(RETRY_INTERVAL)
            return self._core.disk.standing.removed_at or state.commit_index
        while True:
            for (_, old), (index, new) in pairwise(state.configurations):
                if index > before and _begins(change, old, index, new):
                    await self._wait(index, state.log.term(index), change)
                    return index
            if (state.log.term(state.commit_index) or 0) > term:
                return None
            await self._core.progressed.park()

    # ---- on the leader

    def handle(self, request: MembersRequest) -> Future[MembersResponse]:
        return attempt(self._core, self._here, request)

    async def _here(self, request: MembersRequest) -> MembersResponse:
        deadline = trio.current_time() + request.timeout_ms / 1000
        change = checked(request.change)
        if not request.dry_run and _removes_voter(change, self._state.configuration):
            with trio.move_on_after(request.timeout_ms / 2000):
                await self._voter_changes.announce()
        report = await self._assess_and_change(change, request.dry_run, request.force, deadline)
        return MembersResponse(msgspec.msgpack.encode(report))

    async def _assess_and_change(
        self, change: MembershipChange, dry_run: bool, force: bool, deadline: float
    ) -> ChangeReport:
        state = self._state
        if isinstance(change, RevokeCertificates) and not dry_run:
            await self._peers.check_revoked(change.revoked)
        if isinstance(change, UseToken) or key_rules.token_of(change) is not None:
            change = key_rules.stamped(change, await agreed_time_ms(self._core, self._peers))
        has_moved = await self._has_moved(change)
        await self._wait_for_turn(deadline)
        if _affects_quorum(change):
            excluded = await self._poll_excluded(responding(state, trio.current_time()), deadline)
            await self._wait_for_turn(deadline)  # another change may have begun meanwhile
            report = with_spares(self._assess(change, has_moved=has_moved), change, excluded)
        else:
            report = self._assess(change)
        if dry_run or _is_refused(report, force):
            return report
        try:
            index, term = self._core.raft.change_membership(change)
        except NotLeader as error:
            raise NoQuorum(str(error)) from error
        except algorithm.Busy as error:
            raise Busy(str(error)) from error
        except ChangeRefused as error:
            raise Refused(str(error)) from error
        with trio.move_on_at(deadline) as waited:
            await self._wait(index, term, change)
        if waited.cancelled_caught:
            raise OutcomeUnknown(
                f"timed out waiting for the membership change in entry {index} to be committed"
            )
        if isinstance(change, SetAddress) and change.name == state.name and not has_moved:
            # The others cannot ask this node for anything until it listens at its new address.
            with suppress(CallFailed):
                timeout = self._core.settings.raft.election_timeout[1]
                await transfers.transfer(self._core, None, timeout, "new-address")
        return self._done(report, change, index)

    async def _has_moved(self, change: MembershipChange) -> bool:
        """Return whether the change only stores the address at which a member already responds."""
        if not isinstance(change, SetAddress):
            return False
        return await has_moved_to(self._core, self._peers, change.name, change.address)

    def _assess(self, change: MembershipChange, *, has_moved: bool = False) -> ChangeReport:
        """Return the report on the change, without making it. Raises Refused, Busy."""
        state = self._state
        if isinstance(change, AddMember | ReplaceMember):
            self._require_address(state)
        if isinstance(change, KeyChange) and (reason := membership.why_busy(state)):
            raise Busy(reason)
        report = assess(state, trio.current_time(), change, has_moved=has_moved)
        if reason := key_rules.refusal(state.configuration, change, self._peers.trusted.store):
            return msgspec.structs.replace(report, refused=reason, forcible=False, already=False)
        return report

    def _require_address(self, state: View) -> None:
        """Raise Refused if others cannot connect to this node, as in a single-node cluster."""
        if not (self._core.settings.listens and state.configuration.addresses.get(state.name)):
            raise Refused(
                f"{state.name} is not listening for other nodes: run `raftctl members set-address"
                f" {state.name} ADDRESS`, set the same address in its configuration file, and"
                " restart it"
            )

    async def _wait_for_turn(self, deadline: float) -> None:
        """Wait until no other change is under way. With a majority, that takes only a moment.

        Raises NoQuorum unless this node is still the leader."""
        state = self._state
        with trio.move_on_at(deadline):
            while state.role is Role.LEADER and membership.why_busy(state) is not None:
                await self._core.progressed.park()
        if state.role is not Role.LEADER:
            raise NoQuorum("this node is no longer the leader")

    async def _wait(self, index: int, term: int | None, change: MembershipChange) -> None:
        """Wait until the entry is committed and, if a voter leaves, until the change is
        complete."""
        state = self._state
        await self._until(lambda: state.commit_index >= index)
        # Compare terms only now: an entry that was replaced here may still be committed later.
        committed = state.log.term(index)
        if committed is None:
            raise OutcomeUnknown(f"a snapshot replaced entry {index}")
        if committed != term:
            raise NoQuorum("the leader changed; nothing was done")
        if isinstance(change, RemoveMember | DemoteMember):
            await self._until(lambda: _is_settled(state))

    async def _until(self, condition: Callable[[], bool]) -> None:
        while not condition():
            await self._core.progressed.park()

    def _done(self, report: ChangeReport, change: MembershipChange, index: int) -> ChangeReport:
        members = self._state.configuration
        join = ""
        if isinstance(change, AddMember | ReplaceMember) and not members.keys:
            join = f"{self._core.disk.identity.cluster_id.hex()}:{index}"
        return msgspec.structs.replace(
            report, refused=None, index=index, join=join, addresses=dict(members.addresses)
        )


def _affects_quorum(change: MembershipChange) -> bool:
    return not isinstance(change, KeyChange | RevokeCertificates)


def _removes_voter(change: MembershipChange, members: Configuration) -> bool:
    """Return whether the change alters the voters immediately. Promotions are announced later."""
    return isinstance(change, DemoteMember | RemoveMember) and members.is_voter(change.name)


def _is_refused(report: ChangeReport, force: bool) -> bool:
    return report.refused is not None and not (force and report.forcible)


def _begins(change: MembershipChange, old: Configuration, index: int, new: Configuration) -> bool:
    """Return whether `new`, in the entry `index`, is the first step of this change from `old`."""
    if old.is_joint:
        return False
    if (token := key_rules.token_of(change)) is not None:  # the leader has changed its time
        return any(each.token and each.token.hash == token.hash for each in new.keys.values())
    try:
        return new == changes.first_step(old, changes.target(old, change, index))
    except ChangeRefused:
        return False


def _is_settled(state: View) -> bool:
    """Return whether the latest configuration is committed and not joint."""
    latest, members = state.configurations[-1]
    return latest <= state.commit_index and not members.is_joint


def checked(change: MembershipChange) -> MembershipChange:
    """Return the change with its address in standard form. Raises Refused."""
    try:
        match change:
            case AddMember():
                settings.name(change.name)
                address = settings.dialable_url(change.address)
                return AddMember(change.name, address, change.voter, change.token)
            case ReplaceMember():
                settings.name(change.by)
                address = settings.dialable_url(change.address)
                return ReplaceMember(change.name, change.by, address, change.token)
            case SetAddress():
                return SetAddress(change.name, settings.dialable_url(change.address))
            case RevokeCertificates(revoked) if len(revoked) > revocation.MAX_BYTES:
                raise Refused(
                    f"the revocation list is too large: {len(revoked)} bytes (the limit is"
                    f" {revocation.MAX_BYTES})"
                )
            case PromoteMember() | DemoteMember() | RemoveMember() | RevokeCertificates():
                return change
            case NewToken() | UseToken() | SetCertificates() | RenewKeys():
                return change
    except InvalidSetting as wrong:
        raise Refused(str(wrong)) from wrong
    assert_never(change)
