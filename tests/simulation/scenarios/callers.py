"""What the clients in accounts.py and remote.py have in common."""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING

import trio

from tests.simulation.scenarios.locks import EXPECTED_ERRORS

if TYPE_CHECKING:
    from tests.simulation.simulator.process import Process
    from tests.simulation.simulator.world import World


class Client:
    """Does one thing after the other in the process of some node, like a call on its socket."""

    def __init__(self, world: World, number: int) -> None:
        self._world = world
        self._name = f"{type(self).__name__.lower()} {number}"
        self._random = Random(f"{self._name} {world.plan.seed}")
        self._timeout = world.plan.settings.election_timeout[1]
        self._node = ""
        self.stopped = False

    async def run(self) -> None:
        while not self.stopped:
            await trio.sleep(self._random.expovariate(10.0))
            process = self._world.some_process(self._random, self._node)
            if process is None:
                continue
            self._node = process.name
            try:
                await process.order(self._work, process)
            except EXPECTED_ERRORS:
                self._world.count(f"{type(self).__name__.lower()} interrupted")
            except Exception as error:
                self._world.fail(error)

    async def _work(self, process: Process) -> None:
        raise NotImplementedError
