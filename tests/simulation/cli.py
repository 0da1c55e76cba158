"""The command line of the simulation."""

from __future__ import annotations

import argparse
import os
from collections.abc import Sequence
from contextlib import nullcontext

from tests.simulation import campaign, discovery, mutations
from tests.simulation.simulator.plan import plan
from tests.simulation.simulator.stage import play
from tests.simulation.simulator.world import Result, World

STORIES = discovery.stories()


def main(arguments: Sequence[str]) -> int:
    """The exit status: 0 if all was well."""
    options = _parse(arguments)
    if options.mutations:
        return mutations.main(options.only, afresh=options.afresh)
    if options.seeds is not None:
        return campaign.main(options.first, options.seeds, options.jobs)
    if options.story is not None:
        world = play(STORIES[options.story], options.seed or 0)
        return 1 if _show(world, options.last, options.mutation).property else 0
    if options.seed is None:
        print("Which seed? `python -m tests.simulation SEED`, or `--seeds N` for many.")
        return 2
    return replay(options.seed, options.last, options.mutation)


def replay(seed: int, last: int | None, mutation: str | None) -> int:
    """One seed, with its trace: the same every time."""
    world = World(plan(seed))
    print(world.plan)
    result = _show(world, last, mutation)
    print(campaign.one_line(result))
    return 1 if result.property else 0


def _show(world: World, last: int | None, mutation: str | None) -> Result:
    """Run it, and print its trace."""
    with nullcontext() if mutation is None else mutations.applied(mutations.find(mutation)):
        result = world.run()
    print(world.trace.text(last))
    return result


def _parse(arguments: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.simulation", description=__doc__)
    parser.add_argument("seed", type=int, nargs="?", help="replay this seed and print its trace")
    parser.add_argument("--story", choices=STORIES, help="play this instead of random faults")
    parser.add_argument("--last", type=int, help="with SEED: only so many lines of the trace")
    parser.add_argument("--mutation", help="with SEED: with this deliberate bug")
    parser.add_argument("--seeds", type=int, help="run so many seeds")
    parser.add_argument("--first", type=int, default=0, help="with --seeds: from this one on")
    parser.add_argument(
        "--jobs", type=int, default=os.cpu_count() or 1, help="with --seeds: processes"
    )
    parser.add_argument(
        "--mutations", action="store_true", help="inject each deliberate bug until it is caught"
    )
    parser.add_argument(
        "--afresh", action="store_true", help="with --mutations: forget the seeds written down"
    )
    parser.add_argument("--only", help="with --mutations: only those with this in their name")
    return parser.parse_args(arguments)
