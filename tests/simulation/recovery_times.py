"""Prints the recovery times in docs/troubleshooting/degraded-nodes.md.

Run it with `python -m tests.simulation.recovery_times`.
"""

import statistics

from tests.simulation.scenarios.degradations import KINDS, LARGE_KINDS
from tests.simulation.scenarios.degraded import Degraded
from tests.simulation.simulator.stage import PLANS, play
from tests.simulation.stories.degraded import PLAN, settled_nodes

SEEDS = 20


def recovery_s(kind, seed):
    found = []

    async def story(stage):
        leader, *_ = await settled_nodes(stage)
        degraded = Degraded(stage.world)
        degraded.large_bytes = 20_000 if kind in LARGE_KINDS else 0
        async with degraded.faulty({leader.name: kind}):
            found.append(await degraded.recover())

    PLANS[story] = PLAN
    result = play(story, seed).run()
    assert not result.property, f"{kind}, seed {seed}: {result.text}"
    return found[0]


if __name__ == "__main__":
    for each in KINDS:
        times = [recovery_s(each, seed) for seed in range(SEEDS)]
        print(f"{each:28} median {statistics.median(times):4.1f} s, maximum {max(times):4.1f} s")
