"""`Core`: the settings and objects that all components of a running node share.

Everything in it exists before the components do. The components themselves are not in it: one that
needs another receives it as an argument, so that "go to definition" leads from each to the next.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

import msgspec
import trio
from trio.lowlevel import ParkingLot

from raftd.config.shared import Values, of_config
from raftd.node.algorithm import Algorithm
from raftd.node.clock import Clock
from raftd.node.health import Health
from raftd.node.timings import Timings
from raftd.raft.state import Settings
from raftd.raft.view import View
from raftd.scheduler.scheduler import Scheduler
from raftd.state_machine import features
from raftd.state_machine.state_machine import StateMachine
from raftd.storage.disk import Disk


class NodeSettings(msgspec.Struct, frozen=True):
    """Sizes are in bytes, times in seconds."""

    raft: Settings
    entry_bytes: int = 2 << 20
    snapshot_log_bytes: int = 256 << 20
    log_tail_bytes: int = 0
    check_interval: float = 10.0
    """The time between two comparisons of the members' states."""
    history_bytes: int = 64 << 20
    """The maximum size of the key history."""
    history_age: float = 30 * 86_400.0
    """The maximum age of the key history."""
    feature_level: int = features.SUPPORTED
    """The feature level that this node reports as supported."""
    priority: int = 1
    """The leadership priority. A node with priority 0 becomes the leader only as a last resort."""
    listens: bool = True
    """Whether other nodes can connect to this one."""
    shared: Values = msgspec.field(default_factory=of_config)
    """The settings that all members need to agree on, with the names and units of the file."""


@dataclass(frozen=True, slots=True)
class Core:
    raft: Algorithm
    state: View
    """A read-only view of the algorithm's state."""
    disk: Disk
    machine: StateMachine
    machine_lock: trio.Semaphore
    """Must be held to change the state machine. Unlike a trio.Lock, it needs no task."""
    scheduler: Scheduler
    settings: NodeSettings
    health: Health
    wall_clock: Callable[[], float]
    """Returns this host's Unix time in seconds. The algorithm's safety does not depend on it."""
    clock: Clock
    """The majority's wall-clock time. The leader writes it into new entries."""
    roles_changed: ParkingLot
    """Wakes tasks when role, leader or term change, or a transfer begins or ends."""
    progressed: ParkingLot
    """Wakes tasks when entries are added, removed, committed or applied."""
    timings: Timings = field(default_factory=Timings)
    started_at: float = field(default_factory=lambda: trio.current_time())  # noqa: PLW0108
    """In trio's seconds. The function is looked up late, because the simulation replaces it."""

    @property
    def expects_leader(self) -> bool:
        """Whether this node knows no leader, but will probably know one in a moment, because the
        node has just started or its leader has just exited."""
        return self.state.leader is None and trio.current_time() < self._leader_expected_until

    async def wait_for_leader(self, timeout: float) -> None:
        """Wait while `expects_leader`, for at most `timeout` seconds."""
        with trio.move_on_at(min(self._leader_expected_until, trio.current_time() + timeout)):
            while self.state.leader is None:
                await self.roles_changed.park()

    @property
    def _leader_expected_until(self) -> float:
        """When `expects_leader` ends. After a start, this allows for a split vote if all nodes
        start together."""
        shortest, longest = self.settings.raft.election_timeout
        return max(self.started_at + 2 * longest, self.state.leader_exited_at + shortest)

    @property
    def phase(self) -> float:
        """A fraction from 0 to below 1 that differs between members. A node does expensive work
        earlier by this fraction of its interval, so that the others still form a majority."""
        members = sorted({self.state.name, *self.state.configuration.members})
        return members.index(self.state.name) / len(members)
