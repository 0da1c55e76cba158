"""The load generators in Go and Python, with a real cluster."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from functools import partial
from pathlib import Path

import pytest

from tests.bench import comparison, distance, generator
from tests.bench.comparison import Plan, compare
from tests.bench.measuring import Measurement, Options, parse
from tests.bench.systems import NODES, Raftd
from tests.support.daemons.cluster import STEADY
from tests.support.stalls.meter import METER

PYTHON = [sys.executable, "-m", "tests.bench.python_load"]


@pytest.fixture
def calm(monkeypatch: pytest.MonkeyPatch) -> None:
    """Tolerate stalls, which can cause an election that fails calls, or cover a whole sample."""
    run = generator.run

    def run_until_measured(*arguments, **options):
        while True:
            began = METER.now()
            sample = run(*arguments, **options)
            if sample.operations or sample.errors or not METER.stalls(since=began):
                return sample

    monkeypatch.setattr(comparison, "Raftd", partial(Raftd, **STEADY))
    monkeypatch.setattr(generator, "run", run_until_measured)


def test_both_generators_have_the_same_options() -> None:
    source = (generator.SOURCE / "main.go").read_text()
    names = re.findall(r'flag\.\w+\("(\w+)"', source)
    assert {"target", "pipeline"} <= set(names)
    for name in set(names) - {"tls", "timeout"}:  # only etcd's clients have these
        parse(["-target", "/x", f"-{name}", "7s" if name in {"warm", "duration"} else "7"])


def test_a_command_line_becomes_options() -> None:
    words = "-target=/x -operation=get -pipeline=9 -warm=0s -duration=1.5s -pids=7,8"
    options = Options("/x", "get", pipeline=9, warm=0.0, duration=1.5, pids=[7, 8])
    assert parse(words.replace("=", " ").split()) == options


def test_calls_that_finish_outside_the_measured_time_do_not_count() -> None:
    measurement = Measurement(Options("", warm=1000.0, duration=1000.0))
    assert measurement.more(measurement.begin) is not None
    measurement.ended(0.0, measurement.begin - 0.001)
    for milliseconds in (1, 2, 3):
        measurement.ended(measurement.begin, measurement.begin + milliseconds / 1000)
    measurement.ended(0.0, measurement.end + 0.001)
    measurement.ended(0.0, measurement.begin + 1, "Busy")
    assert measurement.more(measurement.end) is None
    sample = measurement.sample()
    assert (sample.operations, sample.seconds, sample.errors) == (3, 1000.0, 1)
    assert sample.p50_ms == pytest.approx(2.0)
    assert sample.first_error == "Busy"


def test_a_fixed_number_of_operations_cycles_through_the_keys() -> None:
    measurement = Measurement(Options("", operations=5, keys=3))
    assert [measurement.more(0.0) for _ in range(6)] == [0, 1, 2, 0, 1, None]


def test_a_fixed_number_of_operations_stops_at_the_time_limit() -> None:
    measurement = Measurement(Options("", operations=5, duration=7.0))
    assert measurement.more(measurement.begin + 6.9) == 0
    assert measurement.more(measurement.begin + 7.0) is None


def test_without_go_the_generator_is_python(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    assert generator.command("raftd", tmp_path) == PYTHON
    with pytest.raises(generator.Failed, match="apt install golang-go"):
        generator.command("etcd", tmp_path)


@pytest.mark.system
def test_the_benchmarks_need_no_development_dependencies() -> None:
    blocked = "import sys; sys.modules.update(pytest=None, grpc=None, hypothesis=None)"
    imports = "import tests.bench.__main__, tests.bench.growth"
    subprocess.run([sys.executable, "-c", f"{blocked}; {imports}"], check=True)


@pytest.mark.system
@pytest.mark.usefixtures("calm")
def test_a_distant_put_takes_at_least_a_round_trip_and_a_sync(tmp_path: Path) -> None:
    if reason := distance.why_not(tmp_path):
        pytest.skip(reason)
    plan = Plan(
        ["10ms-leader-put-1"], rounds=1, with_etcd=False, directory=tmp_path, build=tmp_path
    )
    (row,) = compare(plan, lambda _: None).rows
    assert row.sample.errors == 0, row.sample.first_error
    assert row.sample.p50_ms >= 10 + distance.SYNC_MS


@pytest.mark.system
@pytest.mark.usefixtures("calm")
@pytest.mark.parametrize("language", ["go", "python"])
def test_a_run_measures_every_scenario(
    language: str, tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    if language == "python":
        monkeypatch.setattr(generator, "command", lambda *_: PYTHON)
    elif not shutil.which("go"):
        pytest.skip("there is no Go")
    monkeypatch.setattr("tests.bench.rounds.IDLE_S", 0.1)
    directory = tmp_path_factory.mktemp("bench")
    said: list[str] = []
    plan = Plan(
        only=[
            *("put-16", "get-16", "put-pipelined", "get-pipelined", "put-100-forwarded", "txn-100"),
            *(["put-1-watched"] if language == "go" else []),
        ],
        rounds=1,
        history_bytes=1 << 20,
        seconds=1.5,
        with_etcd=False,
        directory=directory,
        build=directory / "build",
    )
    found = compare(plan, said.append)
    assert [row.scenario for row in found.rows] == [each.name for each in plan.scenarios]
    for row in found.rows:
        assert row.sample.operations > 0, row.scenario
        assert row.sample.errors == 0, row.sample.first_error
        assert 0 < row.sample.p50_ms <= row.sample.p99_ms <= row.sample.max_ms
        assert len(row.sample.server_cpu_s) == NODES
    assert {row.leader for row in found.memory} == {True, False}
    assert found.left_out == []


def test_scenarios_beyond_the_time_limit_are_skipped_and_listed(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))  # an installed Go is not run
    plan = Plan(only=["restart", "failover"], limit=0, with_etcd=False, directory=tmp_path)
    monkeypatch.setattr(comparison._Run, "_make", lambda *_, **__: Idle())
    found = compare(plan, lambda _: None)
    assert found.failover_s == {"raftd": []}
    assert found.left_out == ["restart of raftd: no time"]
    assert list(tmp_path.iterdir()) == [], "all that was made is removed"


class Idle:
    """A cluster that gets no calls."""

    def start(self) -> None: ...

    def close(self) -> None: ...
