"""`VoterChanges`: on the leader, announces each step of a change of voters before it is taken.

A voter renews nothing between receiving such an entry and applying it, which takes seconds on slow
disks. Holders need the grace period for that time.
"""

from __future__ import annotations

import math

import trio

from raftd.node.core import Core
from raftd.node.sessions.renewals import Renewals

VALID_FOR = 1.0
"""Seconds after an announcement in which steps need no further announcement."""
READY_TIMEOUT = 2.0
"""The most seconds to wait until the voters have applied the previous step, and renew again."""
RETRY_INTERVAL = 0.05


class VoterChanges:
    def __init__(self, core: Core, renewals: Renewals) -> None:
        self._core = core
        self._renewals = renewals
        self._valid_until = -math.inf
        self._is_preparing = False
        core.raft.gate_voter_changes(self._may_proceed)

    async def announce(self) -> None:
        """Have the sessions renewed with the grace period. A failure does not block the change."""
        await self._renewals.announce()
        self._valid_until = trio.current_time() + VALID_FOR

    def _may_proceed(self) -> bool:
        """Return whether the algorithm may take the step that is due. If not, announce it."""
        if not self._renewals.voter.leases or trio.current_time() < self._valid_until:
            return True
        if not self._is_preparing:
            self._is_preparing = True
            self._core.scheduler.in_task(self._prepare)
        return False

    async def _prepare(self) -> None:
        with trio.move_on_after(READY_TIMEOUT):
            while True:
                ballot = self._renewals.send("renew", ())
                if await ballot.until(ballot.has_majority):
                    break
                await trio.sleep(RETRY_INTERVAL)
        await self.announce()
        self._is_preparing = False
        self._core.raft.changed()
