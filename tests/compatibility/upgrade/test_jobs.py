"""In a month of failures and extra runs, each scheduled run of a job happens exactly once.

Two hosts run this version's raftctl, and one runs the claim code of 0.7.0. They share a fake store
and a virtual clock.
"""

import importlib.util
import json
import random
from types import SimpleNamespace

import pytest

from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.cluster.session import Session
from raftd.ha.jobs import permits
from tests.compatibility.upgrade import history
from tests.raftctl.conftest import fake_node, raftctl, surroundings
from tests.raftctl.ha.job_store import HOUR_MS, Service, clock, store

__all__ = ["clock", "fake_node", "raftctl", "store", "surroundings"]

MINUTE_MS = 60_000
OLD_HOST, NEW_HOSTS = "old", ("a", "b")
OLD_FILES = (
    "raftd/workloads/jobs.py",
    *(f"raftd/ha/jobs/{name}.py" for name in ("losses", "permits", "claims")),
)


@pytest.fixture(scope="module")
def old_claims(tmp_path_factory):
    """The module `claims` of 0.7.0, which uses that release's rules and parser."""
    directory = tmp_path_factory.mktemp("release")
    history.extract(history.V0_7_0, directory, *OLD_FILES)
    modules = []
    for number, file in enumerate(OLD_FILES):
        spec = importlib.util.spec_from_file_location(f"released{number}", directory / file)
        modules.append(importlib.util.module_from_spec(spec))
        spec.loader.exec_module(modules[-1])
    jobs, losses, old_permits, claims = modules
    old_permits.Permits.start = old_permits.Start()
    claims.Permits = old_permits.Permits
    claims.own_service = SimpleNamespace(catch_up_schedule=lambda _: None)
    losses.why_lost = jobs.why_lost
    claims.jobs = jobs
    claims.losses = losses
    return claims


class Hosts:
    """Starts the job as a service on one of three hosts. Each host has its own permits."""

    def __init__(self, raftctl, monkeypatch, old_claims, retries):
        self._raftctl = raftctl
        self._patch = monkeypatch
        self._old_claims = old_claims
        self._retries = retries
        self._service = Service(monkeypatch, has_timer=False)
        self._host = None
        monkeypatch.setattr(permits.Permits, "_path", self._path)

    def _path(self, socket, kind):
        return f"{socket}.{kind}-{self._host}"

    def permit(self, host):
        self._host = host
        return self._raftctl("jobs", "backup", "--rerun").code

    def start(self, host, result, *, by_timer=False):
        """Return whether the job ran. With the result None, its host is removed during the run."""
        self._host = host
        invocation = self._service.begin(by_timer=by_timer)
        if host == OLD_HOST:
            job = self._old_claims.Job(Session(), "backup", 20 * HOUR_MS)
            has_run = job.claim(f"{invocation}.", retries=self._retries) is None
            if result is not None:
                job.end(f"{invocation}.", result)
            return has_run
        words = f"once backup --every 20h --overdue 74h --retry {self._retries}".split()
        done = self._raftctl(*words)
        assert done.code in {0, ExitCode.NOT_DUE}, done.err
        if result is not None:
            self._patch.setenv("SERVICE_RESULT", result)
            assert self._raftctl(*words, "--ended").code == 0
        return done.code == 0


def night(hosts, store, rng, retries):
    """Fire the timers of the hosts that are up. Only a failure lets a further host run the job."""
    up = rng.sample([OLD_HOST, *NEW_HOSTS], rng.randint(1, 3))
    results = []
    for host in up:
        result = rng.choice(["success", "success", "timeout", None])
        should_run = not results or (results[-1] != "success" and len(results) <= retries)
        assert hosts.start(host, result, by_timer=True) == should_run, (host, up, results)
        if should_run:
            results.append(result)
            if result is None:
                store.events[0]["node"] = "removed"
        store.clock.ms += rng.randrange(MINUTE_MS)


@pytest.mark.parametrize("seed", range(8))
def test_each_scheduled_run_happens_once(raftctl, store, old_claims, monkeypatch, seed):
    rng = random.Random(seed)
    retries = seed % 2
    days_per_week = 5 if seed % 4 < 2 else 7
    monkeypatch.setattr(old_claims, "time", store.clock)
    hosts = Hosts(raftctl, monkeypatch, old_claims, retries)
    first_ms = store.clock.ms
    extra_runs = 0
    for day in range(31):
        # Each day has 24 hours that end with the scheduled time.
        scheduled_ms = first_ms + (day + 1) * 24 * HOUR_MS
        for hours_before in sorted(rng.sample(range(1, 24), rng.randint(0, 2)), reverse=True):
            store.clock.ms = scheduled_ms - hours_before * HOUR_MS
            host = rng.choice(NEW_HOSTS)
            assert hosts.permit(host) == 0
            assert hosts.start(host, rng.choice(["success", "timeout"]))
            assert old_claims.last_run(Session(), "backup").id == store.record()["run"]
            extra_runs += 1
        store.clock.ms = scheduled_ms - MINUTE_MS
        if rng.random() < 0.3:
            assert hosts.permit(rng.choice(NEW_HOSTS)) == 0  # It stays unused.
        if store.events and "overdue_ms" in store.record():
            assert not json.loads(raftctl("jobs", "-o", "json").text)["overdue"]
        store.clock.ms = scheduled_ms
        if day % 7 < days_per_week:
            night(hosts, store, rng, retries)
    assert extra_runs > 10
