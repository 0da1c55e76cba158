"""`FickleGauge` reports a random amount of room, so that leaders refuse puts now and then."""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING

from raftd.node.space.gauge import Gauge
from raftd.wire.client_messages import Room

if TYPE_CHECKING:
    from tests.simulation.simulator.world import World

ROOMS = (-1000, 3000, 20_000, 1 << 30)
"""Enough for no put, for a part of a batch, for a few batches, and for all."""


class FickleGauge(Gauge):
    """The room changes once a second, and is ample when the faults have stopped."""

    def __init__(self, world: World, core, snapshots, meter) -> None:
        super().__init__(core, snapshots, meter)
        self._world = world
        self.has_meter = True

    async def measure(self) -> Room:
        world = self._world
        random = Random(f"room {world.plan.seed} {self._core.state.name} {int(world.now)}")
        room_bytes = ROOMS[-1] if world.healed else random.choice(ROOMS)
        applied_index = self._core.machine.last_applied
        self.room = Room(applied_index, room_bytes, room_bytes, room_bytes, 800, is_tight=False)
        return self.room
