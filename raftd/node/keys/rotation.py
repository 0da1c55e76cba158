"""`KeyRotation.run` rotates this node's key: once a year, and when an administrator requests it.

1. Save a new key, and commit its certificate as the second one.
2. Present the new certificate when all members have saved that entry.
3. Drop the first certificate.

The keyring and the roster determine the next step, so the rotation resumes after a restart. The
first own key replaces a CA-signed certificate in the same way. Nothing expires, so waiting is safe.
"""

from __future__ import annotations

import logging
from collections.abc import Callable

import trio

from raftd.config.credentials import CredentialsError
from raftd.errors import CallFailed
from raftd.node.admin import clocks
from raftd.node.admin.members import Members
from raftd.node.admin.poll import poll
from raftd.node.core import Core
from raftd.node.peers.peers import Peers
from raftd.raft.configuration import MemberKeys, Roster, Token
from raftd.raft.key_changes import SetCertificates
from raftd.storage.disk import DiskFull
from raftd.transport.trust import OwnKey, fingerprint

log = logging.getLogger("raftd.node")

KEY_LIFETIME_MS = 365 * 86_400_000
POLL_INTERVAL = 3600.0


class KeyRotation:
    def __init__(
        self, core: Core, peers: Peers, members: Members, use_key: Callable[[OwnKey], None]
    ) -> None:
        self._core = core
        self._state = core.state
        self._peers = peers
        self._trusted = peers.trusted
        self._store = peers.trusted.store
        self._members = members
        self._use_key = use_key
        self._shown = self._store.keyring.key
        self._timeout = core.settings.raft.election_timeout[1]
        self.warning: str | None = None
        """Why the rotation is not making progress."""

    async def run(self) -> None:
        pause = shortest = self._timeout / 8
        while True:
            changed, roster = self._trusted.changed, self._trusted.roster
            assert roster is not None
            own = roster.members.keys.get(self._state.name)
            if own is None or self._state.is_removed or not self._is_due(own):
                self.warning, pause = None, POLL_INTERVAL
            else:
                try:
                    reason = await self._step(roster, own.certificates)
                except (CallFailed, CredentialsError, DiskFull) as error:
                    reason = f"failed and will be retried: {error}"
                # In a healthy cluster, too, the others need a moment.
                is_late = reason is not None and pause >= self._timeout / 2
                self.warning = f"the renewal of its key {reason}" if is_late else None
                pause = shortest if reason is None else min(2 * pause, 2 * self._timeout)
            with trio.move_on_after(pause):
                await changed.wait()
            if pause == POLL_INTERVAL:
                pause = shortest

    def _is_due(self, own: MemberKeys) -> bool:
        keyring = self._store.keyring
        return keyring.certificate in own.certificates and (
            own.is_renewing
            or keyring.next_key is not None
            or abs(self._now_ms() - keyring.since_ms) >= KEY_LIFETIME_MS
        )

    async def _step(self, roster: Roster, listed: tuple[bytes, ...]) -> str | None:
        """Take the next step, or return what it waits for."""
        self._show_saved_key()  # if that has failed, the old certificate must stay listed
        keyring = self._store.keyring
        new = keyring.next_key
        if len(listed) == 1:
            if (reason := await self._open_token()) is not None:
                return reason
            if new is None:
                new = await self._core.scheduler.in_thread(self._store.new_key, self._state.name)
                await self._trusted.save(next_key=new)
            return await self._commit(listed, (*listed, new.certificate))
        if new is None or new.certificate not in listed:
            return await self._commit(listed, (keyring.certificate,))
        if late := await self._without(roster):
            return f"is waiting for {', '.join(late)}, which must be started or removed"
        if (reason := await self._open_token()) is not None:
            return reason
        await self._trusted.save(key=new, next_key=None, since_ms=self._now_ms())
        self._show_saved_key()
        return None

    def _show_saved_key(self) -> None:
        """Present the saved key, unless it is already in use. Raises CredentialsError."""
        key = self._store.keyring.key
        if key is not None and key != self._shown:
            self._use_key(key)
            self._shown = key
            log.info("%s has a new key: %s", self._state.name, fingerprint(key.certificate).hex())

    async def _without(self, roster: Roster) -> list[str]:
        """Return the members that may not have saved the roster's entry. Members that join later
        receive a newer roster."""
        others = [name for name in roster.members.joined if name != self._state.name]
        reports = await poll(self._peers, others, self._timeout)
        saved = {name: min(each.applied_index, each.last_index) for name, each in reports.items()}
        return [name for name in others if saved.get(name, 0) < roster.index]

    async def _open_token(self) -> str | None:
        """Return the reason to wait for an unused token, or None if all of them have expired.

        A token lists the fingerprints from when it was created, so a new key would void it.
        """
        if any(not keys.certificates for keys in self._state.configuration.keys.values()):
            await clocks.refresh(self._core, self._peers)
        for name, keys in self._state.configuration.keys.items():
            if not keys.certificates and keys.token and self._may_be_valid(keys.token):
                return f"is waiting until {name} has joined or its token has expired"
        return None

    def _may_be_valid(self, token: Token) -> bool:
        """Return True unless a majority's clocks show that the token has expired.

        This host's clock is no evidence, because a wrong date may be the reason for the renewal.
        """
        clock = self._core.clock
        if clock.reached() is None:
            return True
        return token.is_valid(int(clock.bounds().nearest(token.made_ms / 1000) * 1000))

    async def _commit(self, before: tuple[bytes, ...], after: tuple[bytes, ...]) -> str | None:
        change = SetCertificates(self._state.name, before, after)
        done = await self._members.change(change, dry_run=False, force=True, timeout=self._timeout)
        return done.refused and f"was refused and will be retried: {done.refused}"

    def _now_ms(self) -> int:
        return int(self._core.wall_clock() * 1000)
