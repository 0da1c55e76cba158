"""Deliberate bugs, injected one at a time: a simulation that does not catch them is too weak.

Each is a few lines that take the place of the right ones. For each a seed is written down that
caught it when it was last looked for; should the code have changed so that it does not any more,
others are tried, up to `LIMIT`. A bug that names a story needs no seed.

Some bugs need so rare a coincidence that hundreds of seeds do not meet it. Ordinary tests show
them. In tests/raftd/raft, a server

* believes an answer of an older term,
* sends entries that it has read for an earlier leadership,
* counts a save although its entries were truncated meanwhile,
* throws away the log after a snapshot, or replaces a newer snapshot by an older one.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache
from itertools import count, islice
from pathlib import Path

import msgspec

from tests.simulation import discovery
from tests.simulation.campaign import known_run
from tests.simulation.simulator.patches import Patches
from tests.simulation.simulator.plan import plan
from tests.simulation.simulator.stage import Story, play
from tests.simulation.simulator.world import Result, World

KNOWN_SEEDS = Path(__file__).with_name("known_seeds.json")
LIMIT = 200
"""Seeds within which each must be caught."""


class Mutation(msgspec.Struct, frozen=True):
    """`inject` makes the bug; `text` says what it is."""

    name: str
    text: str
    inject: Callable[[Patches], None]
    theme: str | None = None
    """Of the seeds that are tried (see plan.py), or `membership`, `locks`, `slewed` or `watches`;
    `None`: of any."""
    story: Story | None = None

    @property
    def seeds(self) -> Iterator[int]:
        return islice(filter(self._fits, count()), LIMIT)

    def _fits(self, seed: int) -> bool:
        chosen = plan(seed)
        if self.theme == "locks":
            return chosen.lockers > 0
        if self.theme == "slewed":
            return chosen.slewed
        if self.theme == "watches":
            return chosen.watchers > 0
        return self.theme in {None, chosen.theme} or self.theme in chosen.rates


class Caught(msgspec.Struct, frozen=True):
    """By which seed, after how many."""

    result: Result
    tried: int


ALL: dict[str, Mutation] = {}


def mutation(
    text: str, theme: str | None = None, *, story: Story | None = None
) -> Callable[[Callable[[Patches], None]], Callable[[Patches], None]]:
    """Registers a function as a mutation of its own name."""

    def register(inject: Callable[[Patches], None]) -> Callable[[Patches], None]:
        name = inject.__name__.replace("_", "-")
        assert name not in ALL, name
        ALL[name] = Mutation(name, text, inject, theme, story)
        return inject

    return register


def every() -> list[Mutation]:
    """All of them; their modules register them when they are imported."""
    discovery.modules("mutants")
    return list(ALL.values())


def find(name: str) -> Mutation:
    every()
    return ALL[name]


@contextmanager
def applied(bug: Mutation) -> Iterator[None]:
    """With the bug in place."""
    with Patches() as patches:
        bug.inject(patches)
        yield


def is_clean(seed: int) -> bool:
    """Whether the seed finds nothing without a bug: else it says nothing about one."""
    return not known_run(seed).property


def hunt(bug: Mutation) -> Caught | None:
    """Try the known seed, then others until one catches it; None if none does.

    In a story, the bug has to break a promise: an exception may be a mistake in the mutation."""
    if bug.story is not None:
        with applied(bug):
            result = play(bug.story).run()
        is_broken = result.property in {"unexpected exception", "assertion in raftd"}
        return Caught(result, 1) if result.property and not is_broken else None
    known = known_seeds().get(bug.name)
    seeds = [*([] if known is None else [known]), *bug.seeds]
    for tried, seed in enumerate(seeds, start=1):
        with applied(bug):
            result = World(plan(seed)).run()
        if result.property and is_clean(seed):
            return Caught(result, tried)
    return None


@cache
def known_seeds() -> dict[str, int]:
    """By name of a mutation, the seed that caught it when it was last looked for."""
    return msgspec.json.decode(KNOWN_SEEDS.read_bytes(), type=dict[str, int])


def main(only: str | None, *, afresh: bool) -> int:
    """Print the table. The exit status: 1 if any is not caught.

    With `afresh` the known seeds are forgotten, found anew, and written down."""
    found: dict[str, int] = dict(known_seeds())
    bugs = [bug for bug in every() if only is None or only in bug.name]
    if afresh:
        for bug in bugs:
            known_seeds().pop(bug.name, None)
    missed = 0
    print(f"{'mutation':36} {'seeds':>5} {'seed':>5}  caught by")
    for bug in bugs:
        caught = hunt(bug)
        if caught is None:
            missed += 1
            print(f"{bug.name:36} {LIMIT:5} {'':5}  NOT CAUGHT: {bug.text}", flush=True)
            continue
        result = caught.result
        print(f"{bug.name:36} {caught.tried:5} {result.seed:5}  {result.property}", flush=True)
        found[bug.name] = result.seed
        if afresh:
            KNOWN_SEEDS.write_bytes(_lines(found))
    return 1 if missed else 0


def _lines(seeds: dict[str, int]) -> bytes:
    names = [bug.name for bug in every() if bug.story is None]
    kept = {name: seeds[name] for name in names if name in seeds}
    return msgspec.json.format(msgspec.json.encode(kept), indent=2) + b"\n"
