"""`NewConnections`: finds the members that this node reaches only over established connections.

A stateful firewall or a broken host name has no effect until one of the two nodes restarts.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import trio

from raftd.findings import Fact
from raftd.node.admin.poll import poll
from raftd.node.peers.peers import Peers
from raftd.raft.view import View
from raftd.transport.troubles import is_unresolved

INTERVAL_S, RETRY_S = 25.0, 1.0
FAILURES = 3
"""A finding needs this many failures in a row, each followed by a response from the member."""
_CONTROL_S = 1.0


class NewConnections:
    """`connect` tries a new connection to a member, and returns why that failed, or None."""

    def __init__(
        self, state: View, peers: Peers, connect: Callable[[str], Awaitable[str | None]]
    ) -> None:
        self._state = state
        self._peers = peers
        self._connect = connect
        self._failures: dict[str, list[str]] = {}
        """The latest reasons for each member whose last probe failed."""

    def facts(self) -> list[Fact]:
        return [
            _blocked_link(self._state.name, name, reasons[-1])
            for name, reasons in self._failures.items()
            if len(reasons) >= FAILURES
        ]

    async def run(self) -> None:
        while True:
            is_unconfirmed = any(len(each) < FAILURES for each in self._failures.values())
            # Slow retries stay below a firewall's rate limit, such as that of `ufw limit`.
            pause_s = INTERVAL_S / 3 if self._failures else INTERVAL_S
            await trio.sleep(RETRY_S if is_unconfirmed else pause_s)
            failures: dict[str, list[str]] = {}
            async with trio.open_nursery() as nursery:
                for name in self._state.peers:
                    nursery.start_soon(self._probe, name, failures)
            self._failures = failures

    async def _probe(self, name: str, failures: dict[str, list[str]]) -> None:
        why = await self._connect(name)
        if why is not None and await poll(self._peers, [name], _CONTROL_S):
            failures[name] = [*self._failures.get(name, ()), why][-FAILURES:]


def _blocked_link(own: str, peer: str, reason: str) -> Fact:
    cause = (
        f"{own} cannot open a new connection to {peer} at {reason}. The existing connection works"
        " only until one of the two nodes restarts."
    )
    if is_unresolved(reason):
        cause += " Fix DNS or /etc/hosts"
        return Fact("link-blocked", cause, "editor /etc/hosts", subject=peer)
    cause += " Check the firewalls"
    return Fact("link-blocked", cause, "nft list ruleset", subject=peer, host=peer)
