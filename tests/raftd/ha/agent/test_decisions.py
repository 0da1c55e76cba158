"""Tables for the agent's decisions about starting, yielding and backing off."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from raftd.ha.agent.decisions import Placement, Start, decide_start, has_standby, is_flapping
from raftd.ha.agent.eligibility import Eligibility, decode, encode
from raftd.workloads.services import RETURNED, WAS_DRAINED, WAS_MOVED, Candidate
from raftd.workloads.status import QueueStatus

FACTS = ("is_running", "has_veto", "lacks_fence", "awaits_check", "backs_off")
RUNS, WAITS, AILING, UNFIT = (
    QueueStatus.RUNS,
    QueueStatus.WAITS,
    QueueStatus.AILING,
    QueueStatus.UNFIT,
)
BROKEN = f"{QueueStatus.BROKEN}has failed"
MOVE, FAILBACK = (SimpleNamespace(value=b"c", lease=lease) for lease in (0, 3))


def queue(*statuses):
    return [Candidate("abc"[index], index + 1, each, 0) for index, each in enumerate(statuses)]


@pytest.mark.parametrize(
    "facts, expected",
    [
        (FACTS, Start.ALLOWED),
        (FACTS[1:], Start.VETOED),
        (FACTS[2:], Start.NEEDS_FENCED_LEASE),
        (FACTS[3:], Start.AWAITS_CHECK),
        (FACTS[4:], Start.BACKS_OFF),
        ((), Start.ALLOWED),
    ],
)
def test_the_most_important_fact_decides_the_start(facts, expected):
    for true in (facts, facts[:1]):
        assert decide_start(**{each: each in true for each in FACTS}) is expected


@pytest.mark.parametrize(
    "statuses, move, drained, is_last_resort, expected",
    [
        ((RUNS, WAITS, WAITS), None, "", False, None),
        ((RUNS, WAITS, WAITS), MOVE, "", False, ("c", WAS_MOVED)),
        ((RUNS, WAITS, WAITS), FAILBACK, "", False, ("c", RETURNED)),
        ((RUNS, WAITS, f"{QueueStatus.CANNOT_START}x"), MOVE, "", False, None),
        ((RUNS, WAITS, WAITS), None, "ab", False, ("c", WAS_DRAINED)),
        ((RUNS, BROKEN, UNFIT), None, "a", False, None),
        ((AILING, BROKEN, WAITS), None, "", False, ("c", AILING)),
        ((AILING, BROKEN, UNFIT), None, "", False, None),
        ((UNFIT, BROKEN), None, "", False, ("b", UNFIT)),
        ((UNFIT, BROKEN), None, "", True, None),
    ],
)
def test_the_choice_of_a_successor(statuses, move, drained, is_last_resort, expected):
    placement = Placement(queue(*statuses), move, set(drained), ())
    assert placement.successor(1, statuses[0], is_last_resort=is_last_resort) == expected


def test_neither_the_holder_nor_an_excluded_host_is_a_standby():
    found = queue(WAITS, BROKEN, WAITS)
    assert [has_standby(found, WAITS, each) for each in ((), {"c"})] == [True, False]


@pytest.mark.parametrize("flaps, expected", [(b"a b", False), (b"a c a", False), (b"a b a", True)])
def test_flapping_needs_three_moves_that_include_the_successor(flaps, expected):
    assert is_flapping(flaps.split(), "b") is expected


@pytest.mark.parametrize(
    "runs_s, is_crash_loop, retry_at, is_broken, offers_at",
    [
        ([None], False, 1, True, 10),
        ([5], False, 1, False, 10),
        ([60], True, 1, True, 10),
        ([5, 5], False, 2, True, 20),
        ([5, 10], False, 2, False, 20),
        ([60, 60, 299], False, 4, True, 40),
        ([60, 60, 300], False, 1, False, 10),
        ([None] * 2000, False, 60, True, 300),
    ],
)
def test_the_back_off_after_failures(runs_s, is_crash_loop, retry_at, is_broken, offers_at):
    value = Eligibility()
    for run_s in runs_s:
        value = value.after_failure("has failed", run_s, 0, is_crash_loop=is_crash_loop)
    assert (value.retry_at, value.offers_at) == (retry_at, offers_at)
    assert value.status(retry_at - 0.1, ["x"]) == "has failed"
    assert value.status(retry_at, ["x"]) == f"{QueueStatus.CANNOT_START}x"
    assert value.status(retry_at, []) == (BROKEN if is_broken else WAITS)


def test_external_faults_do_not_count_against_the_host():
    value = Eligibility().after_external_fault("a", 0).after_external_fault("b", 5)
    assert value == Eligibility("b", retry_delay_s=2, retry_at=7)


def test_a_reload_passes_the_failures_in_the_format_of_earlier_releases():
    text = (
        '{"failure": "x", "count": 3, "rest_s": 4.0, "rests_until": 9.5, "is_broken": true,'
        ' "offers_at": 45.5, "is_offered": false}'
    )
    value = Eligibility(
        "x", failures=3, retry_delay_s=4.0, retry_at=9.5, is_broken=True, offers_at=45.5
    )
    assert (decode(text), encode(value), decode("")) == (value, text, Eligibility())
