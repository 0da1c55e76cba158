"""In a month of failures and extra runs, each scheduled run of a job happens exactly once.

Two hosts run this version's raftctl, and one runs the claim code of 0.7.0. They share a fake store
and a virtual clock.
"""

import json
import random
import sys
from functools import partial
from importlib import import_module
from types import SimpleNamespace

import pytest

from raftd.client.calls import Call
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.cluster.connection import NodeConnection
from raftd.ha.jobs import permits
from raftd.ha.jobs.claims import Skip
from tests.compatibility.upgrade import history
from tests.raftctl.conftest import fake_node, raftctl, surroundings
from tests.raftctl.ha.job_store import HOUR_MS, Service, clock, store
from tests.raftctl.ha.timer_hosts import ZERO_MS, Host, Lab

__all__ = ["clock", "fake_node", "raftctl", "store", "surroundings"]

MINUTE_MS = 60_000
OLD_HOST, NEW_HOSTS = "old", ("a", "b")
SHARED_MODULES = ("raftd.ha.base.exit_codes", "raftd.ha.base.failure")
"""Both releases use these modules, so that each catches the other's failures."""


def import_jobs(directory):
    """Return the package `raftd.ha.jobs` of another release, which uses that release's modules."""
    current = {name: module for name, module in sys.modules.items() if name.startswith("raftd")}
    for name in current.keys() - SHARED_MODULES:
        del sys.modules[name]
    sys.path.insert(0, str(directory))
    try:
        import_module("raftd.ha.jobs.claims")
        return import_module("raftd.ha.jobs")
    finally:
        sys.path.remove(str(directory))
        for old_name in [name for name in sys.modules if name.startswith("raftd")]:
            del sys.modules[old_name]
        sys.modules.update(current)


@pytest.fixture(scope="module")
def old_claims(tmp_path_factory):
    """The module `claims` of 0.7.0, on a host without permits or a timer."""
    directory = tmp_path_factory.mktemp("release")
    history.extract(history.V0_7_0, directory, "raftd")
    jobs = import_jobs(directory)
    claims = jobs.claims
    assert claims.__file__.startswith(str(directory))
    claims.timers = jobs.timers
    claims.Permits.start = jobs.permits.Start()
    claims.own_service = SimpleNamespace(catch_up_schedule=lambda _: None)
    return claims


class OldConnection:
    """What the claim code of 0.7.0 needs of a connection. It passes each call on."""

    timeout = None
    timeout_ms = 1000
    seconds = 1.0

    def __init__(self, connection):
        self._connection = connection

    def call(self, method, parameters, **_):
        return self._connection.do(Call(method, parameters, dict))

    def close(self):
        self._connection.close()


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
            job = self._old_claims.Job(OldConnection(NodeConnection()), "backup", 20 * HOUR_MS)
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
                store.attribute_to("removed")
        store.clock.ms += rng.randrange(MINUTE_MS)


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(n, marks=pytest.mark.long) for n in range(1, 8))]
)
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
            last_run = old_claims.last_run(OldConnection(NodeConnection()), "backup")
            assert last_run.id == store.record()["run"]
            extra_runs += 1
        store.clock.ms = scheduled_ms - MINUTE_MS
        if rng.random() < 0.3:
            assert hosts.permit(rng.choice(NEW_HOSTS)) == 0  # It stays unused.
        if store.changes and "overdue_ms" in store.record():
            assert not json.loads(raftctl("jobs", "-o", "json").text)["overdue"]
        store.clock.ms = scheduled_ms
        if day % 7 < days_per_week:
            night(hosts, store, rng, retries)
    assert extra_runs > 10


class MixedLab(Lab):
    """The hosts whose names begin with "old" run the claim code of 0.7.0."""

    def use(self, monkeypatch, old_claims):
        def first_between(_, after_ms, until_ms):
            next_ms = self._next(self._host, after_ms)
            return next_ms if next_ms is not None and next_ms <= until_ms else None

        def systemctl(*words, **_):
            return f"Persistent=yes\n{self._systemctl(*words)}"

        self._old_claims = old_claims
        catch_up_schedule = partial(old_claims.timers.catch_up_schedule, "backup.timer")
        monkeypatch.setattr(old_claims, "time", self)
        monkeypatch.setattr(old_claims.timers, "run", systemctl)
        monkeypatch.setattr(old_claims.timers.Schedule, "first_between", first_between)
        monkeypatch.setattr(old_claims.own_service, "catch_up_schedule", catch_up_schedule)

    def _job(self):
        job = super()._job()
        if not self._host.name.startswith("old"):
            return job
        old = self._old_claims.Job(OldConnection(self), "backup", self._every_ms)
        claim = old.claim
        old.claim = lambda run: (last := claim(run)) and Skip(last)
        return old


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(n, marks=pytest.mark.long) for n in range(1, 8))]
)
def test_a_calendar_timer_that_worked_with_the_previous_release_keeps_working(
    old_claims, monkeypatch, tmp_path, seed
):
    """The hosts are often down, so that the two releases take turns, and catch up."""
    rng = random.Random(seed)
    day_ms = 24 * HOUR_MS
    days_ms = [ZERO_MS + day * day_ms for day in range(1, 41)]
    hosts = []
    for name in ("old1", "new1", rng.choice(["old2", "new2"])):
        offset_ms = rng.choice([0, rng.randrange(60) * MINUTE_MS])
        times_ms = [time_ms + offset_ms for time_ms in days_ms]
        hosts.append(Host(name, times_ms, rng.randint(-2000, 2000)))
    settings = {"every_ms": 20 * HOUR_MS, "delay_ms": rng.choice([0, 2 * HOUR_MS])}
    lab = MixedLab(monkeypatch, tmp_path, rng, hosts, is_persistent=True, **settings)
    lab.use(monkeypatch, old_claims)
    for time_ms in days_ms:
        for host in rng.sample(hosts, rng.randint(0, 3)):
            lab.at(time_ms - HOUR_MS, partial(lab.crash, host))
            lab.at(time_ms + rng.randrange(4 * HOUR_MS, 19 * HOUR_MS), partial(lab.boot, host))
    lab.run_until(days_ms[-1] + day_ms)

    runs = [start for start in lab.starts if start.outcome == "ran"]
    assert [run.scheduled_ms - run.scheduled_ms % day_ms for run in runs] == days_ms
    assert {run.host[:3] for run in runs} == {"old", "new"}
