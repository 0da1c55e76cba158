"""`rounds` yields the names of the actions for each round of a seed."""

from __future__ import annotations

import itertools
import random
from collections.abc import Iterator, Sequence

from tests.hosts.chaos.actions.troubles import TROUBLES

_ORDER = {"needrestart-on-all": -3, "short-freeze": -2, "short-outage": -1, "power-cut-of-all": 1}
"""Only the first action of a round can check that nothing moves, and short faults must precede
lasting ones. A power cut leaves no host."""


def rounds(seed: int, names: Sequence[str]) -> Iterator[list[str]]:
    """Yield rounds endlessly. Two of every five have a trouble, if `names` has both kinds."""
    chance, sources = random.Random(f"troubles {seed}"), []
    if ordinary := [each for each in names if each not in TROUBLES]:
        sources += [_ordinary(seed, ordinary)] * 3
    if troubles := [each for each in names if each in TROUBLES]:
        sources += [_troubles(chance, troubles)] * 2
    while True:
        yield from map(next, chance.sample(sources, len(sources)))


def _ordinary(seed: int, names: Sequence[str]) -> Iterator[list[str]]:
    """One to three actions for each round. None is repeated before all have had their turn."""
    chance = random.Random(seed)
    decks = (chance.sample(names, len(names)) for _ in itertools.count())
    cards = itertools.chain.from_iterable(decks)
    while True:
        hand = itertools.islice(cards, chance.choice((1, 2, 2, 3)))
        yield sorted(hand, key=lambda name: _ORDER.get(name, 0))


def _troubles(chance: random.Random, names: Sequence[str]) -> Iterator[list[str]]:
    """Yield each trouble once, with or without a partition, and then the remaining actions."""
    while True:
        deck = chance.sample(names, len(names))
        first = list({TROUBLES[name]: name for name in deck}.values())
        yield from ([name] for name in dict.fromkeys(first + deck))
