"""A host reboots only with evidence that it is idle, whichever of its queries fail."""

import json
from functools import partial
from random import Random

import pytest

from raftd.ha.base import programs
from raftd.ha.base.failure import Failure
from raftd.ha.base.programs import ProgramFailed
from raftd.ha.jobs import history
from raftd.ha.reboot import this_host
from raftd.ha.reboot.this_host import RebootHost
from tests.raftctl.ha.reboot_cluster import JOB, NEEDED, cluster

__all__ = ["cluster"]

FAILED, TIMED_OUT = ProgramFailed("it failed", 1), ProgramFailed("it did not finish")
LOGIND = "systemd-logind.service"


@pytest.fixture
def results(cluster, monkeypatch, tmp_path):
    """The result of each query, by its last word. A function computes the result for each call."""
    found = {
        "ListInhibitors": json.dumps({"data": [[]]}),
        "*.service": "Id=raftd@node1.service",
        "PreparingForShutdown": "b false",
        "is-system-running": ProgramFailed("status 1", 1, "degraded\n"),
        LOGIND: "LoadState=loaded\nActiveState=active",
    }

    def run(*words, **_):
        result = found[words[-1]]
        result = result() if callable(result) else result
        if isinstance(result, Exception):
            raise result
        return result

    monkeypatch.setattr(programs, "run", run)
    monkeypatch.setattr(this_host, "_BUS", tmp_path)
    for name in ("inhibitors", "busy_services", "is_stopping"):
        setattr(cluster, name, getattr(RebootHost(), name))
    return found


@pytest.mark.parametrize(
    "seed", [*range(4), *(pytest.param(n, marks=pytest.mark.long) for n in range(4, 20))]
)
def test_a_busy_host_neither_reboots_nor_keeps_the_turn_if_queries_fail(
    cluster, raftctl, results, seed
):
    random, idle = Random(seed), dict(results)
    inhibitor = json.dumps({"data": [[["shutdown", "backup", "copying", "block", 0, 7]]]})
    job = "".join(f"{name}={value}\n" for name, value in JOB.items())
    busy = idle | random.choice([{"ListInhibitors": inhibitor}, {"*.service": job}])
    begins_late = random.random() < 0.5

    def result(query):
        if begins_late and "drain" not in cluster.done:
            return idle[query]
        garbled = [] if query == "*.service" else ["", "{}"]
        return (
            busy[query] if random.random() < 0.5 else random.choice([FAILED, TIMED_OUT, *garbled])
        )

    results.update({query: partial(result, query) for query in idle})
    for _ in range(4):
        cluster.done.clear()
        assert raftctl(*NEEDED).code == 0
        assert cluster.done == ["take", "drain", "undrain", "free", "allow apt"] * begins_late
    results.update(idle)
    raftctl(*NEEDED)
    assert cluster.done[-1] == "reboot"


@pytest.mark.parametrize(
    ("load", "state", "has_bus", "reboots"),
    [
        ("masked", "inactive", True, True),
        ("not-found", "inactive", True, True),
        ("loaded", "inactive", False, True),
        ("loaded", "failed", True, False),
        ("loaded", "active", False, False),
        ("masked", "active", True, False),
    ],
)
def test_a_broken_logind_postpones_a_reboot_but_a_missing_logind_does_not(
    cluster, raftctl, results, monkeypatch, load, state, has_bus, reboots
):
    results.update({"ListInhibitors": FAILED, LOGIND: f"LoadState={load}\nActiveState={state}"})
    if not has_bus:
        monkeypatch.setattr(this_host, "_BUS", this_host._BUS / "none")
    assert ("cannot query logind: it failed" in raftctl(*NEEDED).text) != reboots
    assert ("reboot" in cluster.done) == reboots


def test_the_turn_is_kept_if_a_requested_reboot_may_have_begun(cluster, raftctl, results):
    cluster.reboots, results["is-system-running"] = False, TIMED_OUT
    assert raftctl(*NEEDED).code == 1
    assert "cannot query systemd" in raftctl(*NEEDED).text
    assert cluster.done == ["take", "drain"]


@pytest.mark.parametrize("error", [Failure, history.NotAJob])
def test_a_failed_read_of_a_job_prevents_a_reboot_but_an_invalid_record_does_not(
    cluster, raftctl, monkeypatch, error
):
    def last_run(*_):
        raise error("no record")

    monkeypatch.setattr(history, "names", lambda _: ["backup"])
    monkeypatch.setattr(history, "last_run", last_run)
    raftctl(*NEEDED)
    assert ("reboot" in cluster.done) == (error is history.NotAJob)
