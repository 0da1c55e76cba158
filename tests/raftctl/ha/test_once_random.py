"""A timer on three hosts behaves like the same timer on one host, whatever happens to the hosts.

JOB_SEEDS=1000 runs more seeds.
"""

import os
import random
from collections import Counter
from functools import partial

import pytest

from tests.raftctl.ha.timer_hosts import ZERO_MS, Host, Lab

HOUR_MS = 3_600_000
ROUNDS = 40
SEEDS = int(os.environ.get("JOB_SEEDS", "24"))


def random_lab(monkeypatch, tmp_path, rng, interval_ms):
    """Return hosts whose timers are scheduled once in each interval, or three times in a row."""
    pattern = rng.choice(["same", "staggered", "repeated"])
    hosts = []
    for name in "abc":
        offsets_ms = [0]
        if pattern == "staggered":
            offsets_ms = [rng.randrange(interval_ms // 10_000) * 1000]
        elif pattern == "repeated":
            offsets_ms = [0, interval_ms // 24, interval_ms // 12]
        beginnings_ms = [ZERO_MS + number * interval_ms for number in range(1, ROUNDS + 1)]
        times_ms = [time_ms + offset_ms for time_ms in beginnings_ms for offset_ms in offsets_ms]
        ahead_ms = rng.choice([0, rng.randint(-interval_ms // 30, interval_ms // 30)])
        hosts.append(Host(name, times_ms, ahead_ms))
    settings = {
        "every_ms": rng.choice([interval_ms, interval_ms * 5 // 6]),
        "delay_ms": rng.choice([0, 1000, interval_ms // 24, interval_ms // 3]),
        "is_persistent": rng.random() < 0.5,
    }
    lab = Lab(monkeypatch, tmp_path, rng, hosts, **settings)
    durations_ms = [1000] * 8 + [interval_ms // 10] * 3 + [interval_ms * 5 // 2]
    lab.duration_ms = lambda: rng.choice(durations_ms)
    return lab


def disturb(lab, rng, interval_ms):
    def set_drained(host, is_drained):
        host.is_drained = is_drained

    pairs = [
        (lab.crash, lab.boot),
        (lab.partition, lab.heal),
        (partial(set_drained, is_drained=True), partial(set_drained, is_drained=False)),
        (lab.start_manually, lab.start_manually),
        (lab.kill, lab.start_manually),
    ]
    for _ in range(ROUNDS):
        begin, end = rng.choice(pairs)
        began_ms = ZERO_MS + rng.randrange(ROUNDS * interval_ms)
        if rng.random() < 0.5:  # close to a scheduled time
            began_ms += rng.randint(-2000, 2000) - (began_ms - ZERO_MS) % interval_ms
        ended_ms = began_ms + rng.choice([5000, interval_ms // 5, interval_ms])
        for host in rng.sample(lab.hosts, rng.choice([1, 1, 1, 3])):
            lab.at(began_ms, partial(begin, host))
            lab.at(ended_ms, partial(end, host))


def check_round(lab, began_ms, interval_ms, findings_ms):
    """Check the scheduled run of one interval, and return what has become of it."""
    ended_ms = began_ms + interval_ms
    starts = [start for start in lab.starts if began_ms <= (start.scheduled_ms or 0) < ended_ms]
    runs = [start for start in starts if start.outcome == "ran"]
    assert len(runs) <= 1, "the run was doubled"
    all_runs = [start for start in lab.starts if start.outcome == "ran"]
    if runs:
        return "ran"
    earliest_ms = began_ms - interval_ms // 15  # by the clock that is most ahead
    # One host would not have started the service during another run either.
    is_merged = any(
        run.began_ms < ended_ms and (run.ended_ms or ended_ms) > earliest_ms for run in all_runs
    )
    for start in starts:
        is_late = start.at_ms > start.scheduled_ms + interval_ms // 20 or start.is_catch_up
        is_outdated = any(earliest_ms <= run.began_ms <= start.began_ms for run in all_runs)
        is_made_up = (is_late and is_outdated) or (is_merged and (is_late or start.was_drained))
        assert start.outcome != "skipped" or is_made_up, "the run was skipped silently"
        assert start.outcome != "failed" or not start.was_connected
        if start.outcome == "blocked":
            last = max((run for run in all_runs if run.began_ms <= start.began_ms), key=began)
            assert last in start.running or start.began_ms - last.ended_ms <= 15_000
    if is_merged:
        return "merged"
    if not any(run.scheduled_ms and run.began_ms < began_ms for run in all_runs):
        return "unknown"  # The cluster knows a job's schedule from its first regular run.
    assert any(began_ms <= time_ms < ended_ms for time_ms in findings_ms), "lost without a finding"
    return "reported"


def began(start):
    return start.began_ms


def check_start(start, starts):
    if start.outcome == "ran":
        assert all(other.was_lost for other in start.running), "two runs overlap"
    if start.scheduled_ms is None:
        assert start.outcome in {"ran", "failed"}, "a manual start was skipped"
    elif start.outcome == "ran" and start.was_drained:
        for other in starts:
            is_rival = other.scheduled_ms == start.scheduled_ms and not other.was_drained
            is_in_time = start.at_ms <= other.at_ms < start.at_ms + 30_000
            could_run = other.was_connected and other.outcome != "blocked"
            assert not (is_rival and is_in_time and could_run), "a drained host was preferred"


@pytest.mark.parametrize(
    "seed", [n if n in (0, 7) else pytest.param(n, marks=pytest.mark.long) for n in range(SEEDS)]
)
def test_no_scheduled_run_is_doubled_or_lost_without_a_finding(monkeypatch, tmp_path, seed):
    rng = random.Random(seed)
    interval_ms = rng.choice([1, 6, 24, 168]) * HOUR_MS
    lab = random_lab(monkeypatch, tmp_path, rng, interval_ms)
    disturb(lab, rng, interval_ms)
    findings_ms = []
    for time_ms in range(ZERO_MS, ZERO_MS + (ROUNDS + 4) * interval_ms, interval_ms // 50):
        lab.run_until(time_ms)
        if lab.has_finding():
            findings_ms.append(time_ms)

    for start in lab.starts:
        check_start(start, lab.starts)
    outcomes = Counter(
        check_round(lab, ZERO_MS + number * interval_ms, interval_ms, findings_ms)
        for number in range(1, ROUNDS + 1)
    )
    assert outcomes["ran"] >= ROUNDS // 3
