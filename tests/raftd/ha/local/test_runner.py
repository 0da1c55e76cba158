"""Sets with mounts and triggers, against a systemd that is a list of facts."""

import random
from itertools import count
from types import SimpleNamespace

import pytest

from raftd.ha.agent import start_blockers
from raftd.ha.local.stopper import Stopper
from raftd.ha.local.systemctl import Systemctl
from tests.raftd.ha.local.fake_systemd import Systemd, find_set, nothing
from tests.raftd.ha.unit_graph import APP, BOOT, IP

MOUNT = "a.mount"


@pytest.mark.parametrize("seed", range(12))
def test_a_stop_rediscovers_the_set_only_if_another_unit_may_need_its_mount(monkeypatch, seed):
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
def test_a_missing_program_blocks_the_start_for_a_triggered_service_but_not_a_side_job(
    monkeypatch, seed
):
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


def test_a_failed_query_for_the_programs_of_a_service_is_repeated(monkeypatch):
    _, blockers = find_set(monkeypatch, Systemd(()))
    outputs = ["", "", "ExecStart={ path=/bin/gone ; argv[]=x ; ignore_errors=no ; }"]
    failing = Systemctl(SimpleNamespace(now=count().__next__))
    failing.run = lambda *_: outputs.pop(0)
    monkeypatch.setattr(start_blockers, "Systemctl", lambda _: failing)
    blockers.check_files(nothing)
    assert blockers.in_files == ("/bin/gone is missing",)


@pytest.mark.parametrize("is_oneshot", [False, True])
@pytest.mark.parametrize("starts", [False, True])
def test_only_a_one_shot_side_job_can_fail_without_failing_the_set(monkeypatch, is_oneshot, starts):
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


def test_the_agent_starts_a_unit_whose_pending_start_job_the_guard_has_skipped(monkeypatch):
    """The set was discovered while an administrator's start job was pending on this standby."""
    running, _ = find_set(monkeypatch, systemd := Systemd(()))
    running.units[APP] = running.root._replace(state="activating", state_with_job="inactive")
    running.external.prepare_start = nothing
    running.start(nothing)
    assert ("start", APP) in systemd.calls
