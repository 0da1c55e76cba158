"""Equal names in certificates, and which certificates are due."""

import random

import pytest

from raftd.config import lifetimes, x509
from raftd.config.lifetimes import Lifetime

DAY = 86_400
STRINGS = {0x0C: "utf-8", 0x14: "latin-1", 0x1C: "utf-32-be", 0x1E: "utf-16-be"}


def element(tag, value):
    return bytes([tag, 0x82]) + len(value).to_bytes(2) + value


def spelled(parts, dice):
    """One of the many ways to write a name."""

    def attribute(kind, text):
        text = "".join(dice.choice([each, each.upper()]) for each in text)
        text = dice.choice(["", " "]) + text.replace(" ", " " * dice.randint(1, 3))
        tag = dice.choice([*STRINGS, *([0x13] if text.isascii() else [])])
        value = element(tag, text.encode(STRINGS.get(tag, "ascii")))
        return element(0x30, element(0x06, bytes([0x55, 4, kind])) + value)

    sets = (b"".join(attribute(*each) for each in dice.sample(part, len(part))) for part in parts)
    return x509._name(b"".join(element(0x31, each) for each in sets))


def test_names_are_equal_however_they_are_spelled():
    dice, unit, name = random.Random(1), (11, "café"), (3, "example ca")
    names = [[[name]], [[unit], [name]], [[name], [unit]], [[unit, name]], [[(3, "exampleca")]]]
    names.append([[(10, "example ca")]])
    forms = [{spelled(parts, dice) for _ in range(50)} for parts in names]
    assert [len(each) for each in forms] == [1] * len(names)
    assert len(set.union(*forms)) == len(names)


@pytest.mark.parametrize(
    ("days", "expected"),
    [
        ([(-300, 31)], None),
        ([(-300, 29)], "expires in 29 days"),
        ([(-5, 2)], None),
        ([(-7, 1)], "expires in 24 h"),
        ([(-9, -1)], "has expired"),
        ([(1, 9)], "is not yet valid"),
        ([(-9, -1), (-2, 300)], None),
        ([(-300, 5), (-1, 300)], None),
        ([(-300, 5), (1, 300)], "expires in 5 days"),
        ([(-300, 300), (1, 900)], None),
        ([(-300, -5), (-300, 9)], "expires in 9 days"),
    ],
)
def test_the_last_quarter_is_due_without_a_valid_renewal(days, expected):
    twins = [Lifetime("same", "it", start * DAY, end * DAY) for start, end in days]
    healthy = Lifetime("other", "another", -DAY, 999 * DAY)
    for order in (twins, twins[::-1]):
        found = [each.partition(":")[0] for each in lifetimes.warnings([*order, healthy], 0)]
        assert found == ([f"it {expected}"] if expected else [])


def test_only_an_invalid_certificate_of_the_node_is_a_failure_and_is_listed_first():
    client = Lifetime("client", "client", -9 * DAY, -2 * DAY, is_essential=False)
    expired = Lifetime("own", "own", -9 * DAY, -DAY)
    expiring = Lifetime("own", "own", -9 * DAY, DAY)
    assert not lifetimes.any_failed([client, expired, expiring], 0)
    assert lifetimes.any_failed([client, expired], 0)
    assert lifetimes.warnings([client, expired], 0)[0].startswith("own has expired")
