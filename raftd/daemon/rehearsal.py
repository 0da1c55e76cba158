"""`Rehearsal`: finds out whether the running node would come back after a restart or a reboot.

Open files and established connections hide what a new process would meet. The files are examined
periodically and for each status. New connections are tried only periodically, because a failure
takes seconds to confirm.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Iterator

import trio

from raftd.config.config import Config
from raftd.daemon import data_files, enablement, next_start
from raftd.findings import CODES, CRITICAL, Fact
from raftd.node.diagnosis.disk_checks import DISK_TIMEOUT_S
from raftd.node.diagnosis.new_connections import NewConnections
from raftd.node.node import Node
from raftd.state_machine.sqlite import SqliteState
from raftd.transport.transport import Transport

log = logging.getLogger("raftd.daemon")

INTERVAL_S = 30.0
REUSE_S = 5.0
"""Other members get a result without problems again for this long."""
LOCAL_WAIT_S = 0.5
"""A local status waits longer for the files, because a restart may depend on its result."""
HUNG_S = 20.0


class Rehearsal:
    def __init__(
        self, config: Config, node: Node, state: SqliteState, transport: Transport
    ) -> None:
        self._config = config
        self._node = node
        self._state = state
        self._transport = transport
        self._next_start = next_start.NextStart(config, node.core.disk.initial)
        self._connections = NewConnections(node.core.state, node.peers, transport.try_connection)
        self._of_files: list[Fact] = []
        self.is_serving = False  # until then, the etcd port may not have created its CA
        self._began_at = -math.inf
        self._done: trio.Event | None = None
        """Set when the running examination completes. None while none is running."""

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._connections.run)
            while True:
                await trio.sleep(INTERVAL_S)
                self._start()

    async def refresh(self, is_local: bool) -> None:
        """Examine the files. If that takes too long, `facts` has the previous result."""
        if is_local or self._of_files or trio.current_time() > self._began_at + REUSE_S:
            self._start()
        if self._done is not None:
            with trio.move_on_at(self._began_at + (LOCAL_WAIT_S if is_local else DISK_TIMEOUT_S)):
                await self._done.wait()

    def facts(self) -> Iterator[Fact]:
        yield from self._of_files
        yield from self._connections.facts()
        if self._done is not None and trio.current_time() > self._began_at + HUNG_S:
            yield self._unknown("a file system does not respond")

    def _start(self) -> None:
        if self._done is None:
            self._done = trio.Event()
            self._began_at = trio.current_time()
            self._node.core.scheduler.in_task(self._update, self._done)

    async def _update(self, done: trio.Event) -> None:
        """Examine the files in a thread, log the new facts, and remember all of them."""
        facts: list[Fact] = []
        try:  # The node must be able to stop while a file system hangs.
            await trio.to_thread.run_sync(facts.extend, self._examine(), abandon_on_cancel=True)
        except Exception as error:  # a diagnosis must never terminate the node
            facts.append(self._unknown(str(error)))
        known_codes = {fact.code for fact in self._of_files}
        for fact in facts:
            if fact.code not in known_codes:
                level = (
                    logging.CRITICAL if CODES[fact.code].severity == CRITICAL else logging.WARNING
                )
                log.log(level, "%s", fact.cause)
        self._of_files = facts
        self._done = None
        is_lost = any(fact.code == "data-deleted" for fact in facts)
        self._node.core.health.set_data_lost(is_lost=is_lost)
        done.set()

    def _examine(self) -> Iterator[Fact]:
        """Yield the facts about the files. This runs in a thread."""
        core = self._node.core
        keys = self._node.peers.trusted.store
        if core.state.is_removed:
            return
        members = core.state.configuration
        yield from data_files.facts(self._config, core.disk, self._state, keys, self.is_serving)
        yield from self._next_start.facts(members, keys, self._transport.presented)
        yield from enablement.facts(is_alone=len(members.members) == 1)

    def _unknown(self, why: str) -> Fact:
        name = self._node.name
        command = f"journalctl -e -u raftd@{name}"
        return next_start.unknown(f"its files cannot be examined ({why})", command)
