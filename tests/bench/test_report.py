"""Ratios, goals and tables, from invented figures."""

from __future__ import annotations

from pathlib import Path

import msgspec
import pytest

from tests.bench.comparison import Plan
from tests.bench.generator import Sample
from tests.bench.goals import ROWS, Goal, goals
from tests.bench.report import report
from tests.bench.results import MemoryRow, Restart, Results, Row, describe_machine, read
from tests.bench.summary import summary

MACHINE = {"cpu": "2 x Abacus", "disk": "ext4, /var/tmp"}
SAMPLE = Sample(
    operations=2_000,
    seconds=2.0,
    p50_ms=1.0,
    p99_ms=4.0,
    max_ms=9.0,
    errors=0,
    first_error="",
    server_cpu_s=[0.4, 0.2, 0.2],
    generator_cpu_s=0.2,
    machine_cpu_s=1.0,
)


def rows(scenario: str, system: str, *operations: int, p50_ms: float = 1.0) -> list[Row]:
    """One round for each number of operations, in 2 s."""
    return [
        Row(
            scenario,
            system,
            number,
            0,
            msgspec.structs.replace(SAMPLE, operations=each, p50_ms=p50_ms),
        )
        for number, each in enumerate(operations)
    ]


def goal(found: Results, words: str) -> Goal:
    (only,) = (each for each in goals([found]) if words in each.what)
    return only


def test_a_ratio_is_the_median_of_the_rounds_ratios() -> None:
    found = Results(MACHINE)
    found.rows = rows("put-100", "raftd", 100, 900, 400) + rows("put-100", "etcd", 100, 300, 800)
    assert found.ratio("put-100", "raftd", lambda sample: sample.rate) == 1.0
    assert found.median("put-100", "raftd", lambda sample: sample.rate) == 200


def test_rounds_that_only_one_system_ran_do_not_count_for_a_ratio() -> None:
    found = Results(MACHINE)
    found.rows = rows("put-100", "raftd", 400, 1, 1) + rows("put-100", "etcd", 100)
    assert found.ratio("put-100", "raftd", lambda sample: sample.rate) == 4.0
    assert found.ratio("put-16", "raftd", lambda sample: sample.rate) is None


def both(scenario: str, operations: int = 1_000, p50_ms: float = 1.0) -> list[Row]:
    """etcd has 1,000 operations and 1 ms."""
    return rows(scenario, "raftd", operations, p50_ms=p50_ms) + rows(scenario, "etcd", 1_000)


@pytest.mark.parametrize(("raftd", "met"), [(899, False), (900, True)])
def test_a_higher_value_meets_a_goal_for_speed(raftd: int, met: bool) -> None:
    assert goal(Results(MACHINE, both("grpc-get-100", raftd)), "grpc-get-100").met is met


@pytest.mark.parametrize(("p50_ms", "word"), [(0.61, "MISSED"), (0.6, "met")])
def test_a_lower_value_meets_a_goal_for_latency(p50_ms: float, word: str) -> None:
    found = Results(MACHINE, both("10ms-follower-get-1", p50_ms=p50_ms))
    (line,) = (each for each in report(found) if each.startswith("  10ms-follower-get-1 p50"))
    assert line.split()[2:] == [f"{p50_ms:.2f}", "<=", "0.6", word]


def test_each_goal_has_a_scenario() -> None:
    assert {each.name for each in Plan(only=ROWS).scenarios} == set(ROWS)


def test_the_goal_for_memory_is_judged_only_after_its_scenarios_have_run() -> None:
    found = Results(MACHINE)
    found.memory = [
        MemoryRow("raftd", "128 B gRPC", True, 40 << 20, 0),
        MemoryRow("raftd", "128 B gRPC", False, 400 << 20, 0),
        MemoryRow("etcd", "128 B gRPC", True, 100 << 20, 0),
        MemoryRow("etcd", "16 KiB", True, 999 << 20, 0),
    ]
    assert goal(found, "memory").met is None, "nothing was asked of them yet"
    found.rows = both("grpc-get-100") + both("grpc-put-100") + both("grpc-txn-100")
    assert goal(found, "memory").value == pytest.approx(0.4)


def test_the_report_has_failovers_and_restarts() -> None:
    found = Results(MACHINE, restarts=[Restart("raftd", 1_000, rebuilt=False, seconds=0.1)])
    found.failover_s = {"raftd": [1.2, 9.0, 1.5]}
    lines = "\n".join(report(found))
    assert "median 1.00 mean election timeouts" in lines, "the mean is 1.5 s"
    assert "Restart of raftd, 1,000 entries, killed: 0.10 s." in lines


def test_a_summary_has_the_median_of_the_runs() -> None:
    runs = [
        Results(MACHINE, both("1ms-follower-get-1", p50_ms=each) + both("tls-put-1", 2_000))
        for each in (0.5, 2.0, 0.9)
    ]
    runs[1].rows[0].sample.errors = 3
    lines = "\n".join(summary(runs)).replace("\N{EN DASH}", "-")
    assert "| `1ms-follower-get-1` | 0.90 ms | 0.90 (0.50-2.00) | ≤ 0.8, missed |" in lines
    assert "| `tls-put-1` | 1,000 | 1.00 | 2.00 (2.00-2.00) |" in lines
    assert "1ms-follower-get-1, raftd: 3 ERRORS" in lines


def test_the_report_has_both_systems_and_their_ratio() -> None:
    found = Results(MACHINE)
    found.rows = rows("put-100", "raftd", 4_000, 3_000, 6_000)
    found.rows += rows("put-100", "etcd", 1_000, 1_000, 1_000, p50_ms=2.0)
    found.rows += rows("put-100-apart", "etcd", 500)
    lines = list(report(found))
    table = [" ".join(line.split()) for line in lines if line.startswith("put-100 ")]
    assert table[0] == "put-100 | 2,000 1.00 4.0 2.00 | 500 2.00 4.0 8.00"
    assert table[1].startswith("put-100 | 4.00 (3.00-6.00) | 0.50 (0.50-0.50) | 1.00 ")
    _, apart = (line for line in lines if line.startswith("put-100-apart          |"))
    assert apart.split()[2::3] == ["8.00", "1.00", "1.00", "0.12"], "against raftd's put-100"
    assert all(len(line) <= 115 for line in lines)


def test_the_report_shows_which_processes_used_the_cpu() -> None:
    found = Results(MACHINE, rows("put-100", "raftd", 2_000))
    lines = "\n".join(report(found))
    assert "2.00       1.00       1.00 (20%)" in lines
    assert "Other processes took" not in lines
    found.rows[0].sample.machine_cpu_s = 2.0
    assert "Other processes took 0.5 cores" in "\n".join(report(found))


def test_the_report_lists_errors_and_missing_results() -> None:
    found = Results(MACHINE, rows("put-100", "raftd", 2_000), left_out=["etcd: not installed"])
    found.rows[0].sample.errors = 3
    lines = "\n".join(report(found))
    assert "3 ERRORS" in lines
    assert "Left out: etcd: not installed" in lines
    assert "/ etcd  " not in lines, "no columns for ratios"


def test_results_are_read_back_as_they_were_written(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))  # an installed Go is not asked for its version
    found = Results(describe_machine(tmp_path), rows("put-1", "raftd", 5), seconds=1.5)
    found.write(tmp_path / "new" / "results.json")
    assert read(tmp_path / "new" / "results.json") == found
