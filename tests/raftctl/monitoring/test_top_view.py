"""The figures and the layout of `raftctl top`."""

import io
import math

import pytest
from rich.console import Console

from raftctl.diagnosis.top import view
from raftctl.diagnosis.top.trends import Rates, Reading, between, quantile
from raftd.api.metrics.families import Samples
from raftd.ha.base.text import columns
from raftd.ha.cluster.node_calls import Measurement
from raftd.node.timings import Histogram
from tests.support import canned

NAME = "[/red]:smile:\x1b[2J" + "長" * 60
FINDINGS = [canned.finding("job-failed", NAME, NAME)] * 30


def reading(seconds, commits, findings=FINDINGS):
    samples, histogram = Samples(), Histogram()
    for each in commits:
        histogram.observe(each)
    samples.add("uptime_seconds", seconds)
    samples.add("requests_total", len(commits), result="ok")
    samples.add_histogram("commit_duration_seconds", histogram)
    for name in ("fsync_duration_seconds", "event_loop_delay_seconds"):
        samples.add_histogram(name, Histogram())
    for number in range(30):
        samples.add("unit_running", number != 29, unit=f"u{number}" + "x" * 99)
        samples.add("unit_standbys", 1, unit=f"u{number}" + "x" * 99)
    members = [canned.member(f"n{n}", reachable=n < 8) for n in range(9)]
    status = canned.no_quorum() | {"node": "n0", "reason": NAME, "members": members}
    status["findings"] = findings
    return Reading(Measurement(tuple(samples.metrics()), canned.decoded(status)))


def test_rates_and_latencies_are_those_of_the_interval():
    rates = between(reading(1, [9] * 50), reading(3, [9] * 50 + [0.003] * 100))
    assert rates == Rates(50, 0, 0, 0, pytest.approx(3.98), None, None)
    assert quantile(0.99, {1: 0, 2: 0, math.inf: 5}) == 2


def test_a_sparkline_scales_its_values_and_shows_gaps():
    assert view.sparkline([0, 1, None, 50, 100], view.BLOCKS) == "▁▂ ▅█"
    assert view.sparkline([0, 0], view.ASCII_BLOCKS) == "__"


@pytest.mark.parametrize("size", [(80, 24), (200, 60), (30, 10), (1, 10)])
def test_a_crowded_screen_fits_and_shows_the_trouble(size):
    console = Console(file=io.StringIO(), width=size[0], color_system=None)
    history = [Rates(0)] * 300 + [Rates(5)]
    console.print(view.screen(reading(1, []), history, size, view.BLOCKS))
    text = console.file.getvalue()
    assert len(text.splitlines()) == size[1]
    assert max(map(columns, text.splitlines())) <= size[0]
    if size[0] >= 80:
        for part in ("no answer", "not running", "job-failed  [/red]:smile:\\x1b[2J", "▁█"):
            assert part in text


@pytest.mark.parametrize("height", [10, 14, 24, 60])
def test_a_cause_is_shown_completely_or_not_at_all(height):
    cause = "either the network drops packets, " + "or something else, " * 12 + "or the host is off"
    crowded = reading(1, [], [canned.finding("member-down", "n8", cause)])
    console = Console(file=io.StringIO(), width=80, color_system=None)
    console.print(view.screen(crowded, [Rates(0)], (80, height), view.BLOCKS))
    text = " ".join(console.file.getvalue().split())
    assert text.endswith(f"member-down n8: {cause if height >= 24 else '...'}")
