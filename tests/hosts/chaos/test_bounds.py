"""The chaos test compares an upper bound with the absence that belongs to its outage."""

from tests.hosts.chaos.bounds import shortfall_s
from tests.hosts.chaos.observer import Absence

OUTAGE = {"earliest_ms": 146_000, "start_ms": 150_700, "end_ms": 152_000}


def test_a_power_cut_of_51_s_exceeds_a_bound_of_6_s():
    assert shortfall_s(OUTAGE, [Absence(100, 151)]) == 45


def test_the_absences_of_neighboring_outages_are_ignored():
    absences = [Absence(100, 147), Absence(149, 151), Absence(151.9, 200)]
    assert shortfall_s(OUTAGE, absences) == -4
