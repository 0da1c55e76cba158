"""Sets with mounts and triggers, against a systemd that is a list of facts."""

import random
from itertools import count
from types import SimpleNamespace

import pytest

from raftd.ha.agent import start_blockers
from raftd.ha.base.background import Background
from raftd.ha.local import runner
from raftd.ha.local.stopper import Stopper
from raftd.ha.local.systemctl import Systemctl
from tests.raftd.ha.agent.elections_host import FakeFiles, FakeWorker
from tests.raftd.ha.unit_graph import APP, BOOT, IP, graph

MOUNT = "a.mount"


class Systemd:
    """In place of Systemctl. `calls` has the verb and the last word of each."""

    def __init__(self, facts):
        self.facts, self.calls = set(facts), []

    def show(self, names, wait):
        self.calls.append(("show", names[-1]))
        found = graph(*self.facts)
        failed = {name for name in names if f"{name} has failed" in self.facts}
        return [found[n]._replace(state="failed") if n in failed else found[n] for n in names]

    def query(self, wait, *words):
        return self.run(wait, *words)

    def run(self, wait, *words):
        self.calls.append((words[0], words[-1]))
        self.facts -= {f"{name} is active" for name in words if words[0] == "stop"}
        return f"ExecStart={{ path=/bin/{words[-1]} ; argv[]=x ; ignore_errors=no ; }}"


def nothing(*_):
    return []


def find_set(monkeypatch, systemd, *, fences=False):
    """Returns the runner and its obstacles. The host has only the elected unit's program."""
    for module in (runner, start_blockers):
        monkeypatch.setattr(module, "Systemctl", lambda _: systemd)
    files = FakeFiles(SimpleNamespace(elected=APP, agent=None, process=None))
    files.hints, files.unregistered_agents = dict, list
    files.is_missing = lambda program, _: program != f"/bin/{APP}"
    host = SimpleNamespace(now=float, processes=nothing, escaped=nothing, forget=nothing)
    host.etc = host.programs = Background(float, FakeWorker())
    host.may_be_populated = nothing
    host.link_problem = lambda unit: f"{unit} has no link"
    host.load_spared, host.script = lambda _: {}, lambda _: ""
    running = runner.Runner(APP, host, files, fences=fences)
    running.refresh(nothing)
    queue = SimpleNamespace(unit=APP, page=lambda _: SimpleNamespace(items=()))
    return running, start_blockers.StartBlockers(running, queue, host, files)


@pytest.mark.parametrize("seed", range(12))
def test_a_set_is_found_again_only_if_another_unit_may_keep_its_mount(monkeypatch, seed):
    """The lease may be running out, and that search takes many calls."""
    chance, fences, has_user = random.Random(seed), seed % 3 == 0, seed % 2 == 0
    facts = [f"{APP} pulls {MOUNT}", f"{APP} is active", f"{MOUNT} is active"]
    for number in range(chance.randrange(4)):
        facts += [f"{APP} pulls {number}.service", f"{number}.service part_of {APP}"]
        facts += [f"{number}.service pulls {MOUNT}"] * chance.randrange(2)
    systemd = Systemd(facts)
    running, _ = find_set(monkeypatch, systemd, fences=fences)
    if has_user:
        systemd.facts |= {f"dump.service pulls {MOUNT}", "dump.service is active"}
    systemd.calls.clear()

    assert Stopper(running, running._host).stop(nothing) == []
    is_kept = has_user and not fences
    assert (f"{MOUNT} is active" in systemd.facts) == is_kept
    if not is_kept:
        assert [verb for verb, _ in systemd.calls] == ["stop", "show", "stop", "show"]


@pytest.mark.parametrize("seed", range(12))
def test_a_set_needs_the_programs_that_its_triggers_start_but_no_side_job(monkeypatch, seed):
    chance, facts, needed, failed = random.Random(seed), [], [], []
    for job in "abc":
        trigger, service = f"{job}.{chance.choice(('timer', 'socket', 'path'))}", f"{job}.service"
        starter = chance.choice((APP, APP, BOOT, "nothing.target"))
        facts += [f"{starter} pulls {trigger}", f"{trigger} part_of {APP}"]
        facts += [f"{trigger} triggers {service}", *[f"{service} has failed"] * chance.randrange(2)]
        if starter == APP:
            needed.append(f"/bin/{service} is missing")
            failed += [f"has failed ({needed[-1]})"] * (f"{service} has failed" in facts)
    _, found = find_set(monkeypatch, Systemd(facts))
    found.poll(nothing, fences=False, has_lock=False)
    assert (found.found, found.failure) == (tuple(needed), next(iter(failed), ""))


@pytest.mark.parametrize("is_tunnel_up", [False, True])
def test_a_link_is_not_required_if_the_start_may_create_it(monkeypatch, is_tunnel_up):
    facts = [f"{APP} pulls {IP}", f"{IP} pulls vpn.service", f"vpn.service before {IP}"]
    systemd = Systemd([*facts, *["vpn.service is active"] * is_tunnel_up])
    _, found = find_set(monkeypatch, systemd)
    found.check_files(nothing)
    assert found.check_links() == (f"{IP} has no link",) * is_tunnel_up


def test_the_dependency_that_prevented_a_start_is_identified(monkeypatch):
    facts = [f"{APP} requires a.service", "a.service requires b.service", f"{APP} pulls c.service"]
    systemd = Systemd([*facts, "c.service has failed"])
    running, _ = find_set(monkeypatch, systemd)
    assert running.find_failed_dependency(nothing) == ""
    systemd.facts.add("b.service has failed")
    assert running.find_failed_dependency(nothing) == "its dependency b.service has failed"


def test_a_failed_query_is_not_a_service_without_programs(monkeypatch):
    _, blockers = find_set(monkeypatch, Systemd(()))
    outputs = ["", "", "ExecStart={ path=/bin/gone ; argv[]=x ; ignore_errors=no ; }"]
    failing = Systemctl(SimpleNamespace(now=count().__next__))
    failing.run = lambda *_: outputs.pop(0)
    monkeypatch.setattr(start_blockers, "Systemctl", lambda _: failing)
    blockers.check_files(nothing)
    assert blockers.in_files == ("/bin/gone is missing",)


@pytest.mark.parametrize("is_oneshot", [False, True])
@pytest.mark.parametrize("starts", [False, True])
def test_only_a_one_shot_side_job_may_fail(monkeypatch, is_oneshot, starts):
    job = "job.service"
    facts = [f"{APP} is active", f"{job} part_of {APP}", *[f"{APP} pulls {job}"] * starts]
    systemd = Systemd(facts + [f"{job} is oneshot"] * is_oneshot)
    running, _ = find_set(monkeypatch, systemd)
    running._files.invocation = str
    running.watch(nothing, force=True)
    systemd.facts.add(f"{job} has failed")
    running.watch(nothing, force=True)
    may_fail = is_oneshot and not starts
    assert (running.failure(was_up=True) is None) == may_fail
    assert running.failed_jobs == (job,) * may_fail


def test_a_start_that_the_guard_has_skipped_does_not_replace_the_agents_own(monkeypatch):
    """The set was discovered while an administrator's start job was pending on this standby."""
    running, _ = find_set(monkeypatch, systemd := Systemd(()))
    running.units[APP] = running.root._replace(state="activating", state_with_job="inactive")
    running.external.prepare_start = nothing
    running.start(nothing)
    assert ("start", APP) in systemd.calls
