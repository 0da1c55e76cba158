"""`Joining` issues join tokens to administrators, and responds to the hosts that present them.

A token for a new member is in the log, so any member can verify it. A token for a member that has
already joined only lets its host read the roster again. That token is kept in the memory of the
node that issued it, so it needs no quorum.
"""

from __future__ import annotations

import logging
import time

import msgspec
import trio

from raftd.errors import CallFailed, NoSuchMember, Refused
from raftd.journal import events
from raftd.node.admin.members import Members
from raftd.node.core import Core
from raftd.node.keys import tokens
from raftd.node.keys.trusted import Trusted
from raftd.raft.changes import AddMember, ReplaceMember
from raftd.raft.configuration import Roster, Token
from raftd.raft.key_changes import NO_OWN_KEYS, NewToken, UseToken
from raftd.raft.refusals import no_member
from raftd.reports import ChangeReport
from raftd.state_machine.state_hash import context_of
from raftd.wire import joining
from raftd.wire.joining import (
    JoinRefused,
    JoinRequest,
    JoinResponse,
    RemovedRequest,
    RemovedResponse,
)

log = logging.getLogger("raftd.node")

TIMEOUT = 5.0
"""Seconds for the leader to bind a token, and again for this node to hear of that."""


class Joining:
    def __init__(
        self, core: Core, trusted: Trusted, members: Members, settings: dict[str, int | list[int]]
    ) -> None:
        """`settings` are the shared settings that a new host should adopt."""
        self._core = core
        self._state = core.state
        self._trusted = trusted
        self._members = members
        self._settings = settings
        self._for_roster: dict[str, Token] = {}
        """The tokens for members that have already joined, by name."""

    # ---- administrators

    async def invite(
        self, change: AddMember | ReplaceMember, *, dry_run: bool, force: bool, timeout: float
    ) -> tuple[ChangeReport, str | None]:
        """Add or replace a member like `Members.change`, and also return its join token if the
        change was made."""
        self._roster()
        secret, token = tokens.new(self._now_ms())
        change = msgspec.structs.replace(change, token=token)
        report = await self._members.change(change, dry_run=dry_run, force=force, timeout=timeout)
        if report.index is None:
            return report, None
        name = change.by if isinstance(change, ReplaceMember) else change.name
        return report, self._text(name, change.address, secret)

    async def token(self, name: str, *, timeout: float) -> tuple[str, bool]:
        """Return a new token for a member, and whether it has already joined. Raises CallFailed."""
        members, own = self._roster().members, self._state.name
        if not members.has(name):
            members = self._state.configuration
        if not members.has(name):
            raise NoSuchMember(no_member(name))
        if name == own:
            raise Refused(f"this node is {name}: run the command on another member")
        secret, token = tokens.new(self._now_ms())
        if members.has_joined(name):
            self._for_roster[name] = token
            return tokens.text(name, members.addresses[name], secret, members, [own]), True
        change = NewToken(name, token)
        report = await self._members.change(change, dry_run=False, force=True, timeout=timeout)
        if report.index is None:
            raise Refused(report.refused or "nothing was done")
        return self._text(name, members.addresses[name], secret), False

    def _text(self, name: str, url: str, secret: bytes) -> str:
        members, own = self._state.configuration, self._state.name
        asked = sorted(members.joined, key=lambda each: (each != own, not members.is_voter(each)))
        return tokens.text(name, url, secret, members, asked)

    def _roster(self) -> Roster:
        """Return the roster. Raises Refused if this node cannot issue tokens."""
        state, roster = self._state, self._trusted.roster
        if roster is None:
            raise Refused(f"{NO_OWN_KEYS}: see `raftctl members own-keys --help`")
        if state.is_removed or state.name not in state.configuration.keys:
            raise Refused(f"{state.name} is not an active member of the cluster; use another node")
        return roster

    # ---- anonymous requests

    async def answer(self, data: bytes, origin: str) -> bytes | None:
        """Respond to an unauthenticated caller, whose IP address is `origin`."""
        request, roster = joining.decode(data), self._trusted.roster
        if roster is None:
            return None
        if isinstance(request, JoinRequest):
            return joining.encode(await self._join(request, origin, roster))
        cluster_id = self._core.disk.identity.cluster_id
        if isinstance(request, RemovedRequest) and request.cluster_id == cluster_id:
            is_removed = roster.has_removed(request.name, request.since)
            return joining.encode(RemovedResponse(roster.index if is_removed else 0))
        return None

    async def _join(
        self, request: JoinRequest, origin: str, roster: Roster
    ) -> JoinResponse | JoinRefused:
        name = request.name
        if not self._knows(name, joining.hash_of(request.secret), roster):
            return JoinRefused(
                "unknown",
                f"this token is no longer valid; run `raftctl members token {name}` on a member",
            )
        if (welcome := self._welcome(request)) is not None:
            return welcome
        if request.has_data:
            return JoinRefused("old-data", "this host has the data of another member")
        keys = roster.members.keys.get(name)
        if keys is not None and keys.certificates:
            return JoinRefused("refused", _used(name, keys.token))
        if request.supports < context_of(self._core.machine).level:
            return JoinRefused(
                "refused", "the cluster requires a newer version of raftd; upgrade this host"
            )
        return await self._bind(request, origin)

    def _knows(self, name: str, hashed: bytes, roster: Roster) -> bool:
        """Return whether `hashed` belongs to a token for `name`. Without the right secret, a caller
        learns nothing and causes no work for the leader."""
        token = self._for_roster.get(name)
        if token is not None and token.hash == hashed:
            return token.is_valid(self._now_ms())
        both = (roster.members.keys.get(name), self._state.configuration.keys.get(name))
        return any(keys and keys.token and keys.token.hash == hashed for keys in both)

    async def _bind(self, request: JoinRequest, origin: str) -> JoinResponse | JoinRefused:
        name = request.name
        change = UseToken(name, joining.hash_of(request.secret), request.certificate, origin)
        try:
            report = await self._members.change(change, dry_run=False, force=True, timeout=TIMEOUT)
        except CallFailed as error:
            return JoinRefused("later", str(error))
        if report.refused is not None and not report.already:
            return JoinRefused("refused", report.refused)
        about = events.fields("member-changed", peer=name)
        log.info("%s used its join token from %s", name, origin, extra=about)
        with trio.move_on_after(TIMEOUT):
            while (welcome := self._welcome(request)) is None:
                await self._trusted.changed.wait()
            return welcome
        return JoinRefused("later", f"{self._state.name} has not caught up with the leader")

    def _welcome(self, request: JoinRequest) -> JoinResponse | None:
        """Return the successful response if the caller's certificate is committed, or None."""
        roster = self._trusted.roster
        assert roster is not None
        keys = roster.members.keys.get(request.name)
        if keys is None or request.certificate not in keys.certificates:
            return None
        return JoinResponse(self._core.disk.identity.cluster_id, roster, self._settings)

    def _now_ms(self) -> int:
        return int(self._core.wall_clock() * 1000)


def _used(name: str, token: Token | None) -> str:
    how = ""
    if token is not None:
        when = time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(token.used_ms // 1000))
        how = f" at {when} from {token.used_from}"
    return (
        f"{name} already joined{how} with another key; if that key is lost or the token was stolen,"
        f" run `raftctl members remove {name}` on a member, and add the host again"
    )
