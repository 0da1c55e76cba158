"""`Runner` discovers, starts and watches a set, and tells when it has failed."""

from functools import partial

import pytest

from raftd.ha.local.runner import ESCAPE_SCAN_S, FULL_QUERY_S, SHORT_LIVED_S
from raftd.ha.local.systemctl import CHANGING_S
from raftd.ha.systemd.unit_set import SetUnit, lock_names
from tests.raftd.ha.local.fake_systemd import SetHost, nothing
from tests.raftd.ha.local.storage_layouts import LUKS, OTHER, UNLOCK, chain
from tests.raftd.ha.unit_graph import APP, IP

MOUNT = "a.mount"
PART = "part.service"
WITH_PART = (f"{APP} pulls {PART}", f"{PART} part_of {APP}")


@pytest.fixture
def new_host(monkeypatch):
    return partial(SetHost, monkeypatch)


def active(*names):
    return {f"{name} is active" for name in names}


def names_of(members):
    return [member.name for member in members]


# ---- discovery


def test_systemd_is_reloaded_only_if_the_guards_must_change(new_host):
    host = new_host()
    runner = host.find_set()
    runner.refresh(nothing)
    assert (host.actions, runner.poll_changes()) == ([], False)
    host.facts |= {*WITH_PART, f"{APP} pulls {IP}"}
    host.files.reloads += 1
    assert runner.poll_changes()
    runner.refresh(nothing)
    runner.refresh(nothing)
    assert (host.actions, runner.poll_changes()) == (["daemon-reload"], False)
    assert set(runner.other_locks) == {PART, *lock_names(IP)}
    assert host.files.members() == runner.members

    host.actions.clear()
    host.facts -= set(WITH_PART)
    host.files.guarded = lambda: {APP, IP}
    runner.refresh(nothing)
    assert host.actions == []


def test_a_refused_set_without_members_is_up_only_while_its_unit_is_active(new_host):
    host = new_host()
    host.files.other_sets = lambda: {OTHER: [SetUnit(OTHER, "elected"), SetUnit(APP, "part")]}
    host.facts |= active(OTHER)
    runner = host.find_set()
    assert (runner.members, runner.is_up) == ([], False)
    host.facts |= active(APP)
    runner.update(nothing)
    assert runner.is_up


def test_a_set_is_validated_again_if_another_set_changes_before_it_is_saved(new_host):
    host = new_host(f"{APP} pulls {IP}")
    runner = host.find_set()
    others = {OTHER: [SetUnit(OTHER, "elected"), SetUnit(IP, "address")]}

    def save(_members, known_others):
        host.files.other_sets = lambda: others
        return known_others == others

    host.files.save = save
    assert "both need" in str(runner.refresh(nothing).refusal)
    assert IP in names_of(host.find_set().members)
    assert IP not in names_of(runner.members)


def test_a_set_that_can_no_longer_be_elected_is_still_supervised(new_host):
    host = new_host(*WITH_PART)
    runner = host.find_set()
    host.properties[APP] = {"may_exit": True}
    assert runner.refresh(nothing).refusal
    assert names_of(runner.members) == [APP, PART]
    new_runner = host.find_set()
    new_runner.update(nothing)
    assert (new_runner.members, list(new_runner.units)) == ([], [APP])


@pytest.mark.parametrize(
    ("name", "properties", "stays"),
    [
        (IP, {}, True),
        (MOUNT, {"what": "/dev/sdb"}, True),
        (MOUNT, {"requires": ("raftd-disk@a.service",)}, True),
        (MOUNT, {"what": "filer:/export"}, False),
    ],
    ids=["address", "shared disk", "replicated disk", "network mount"],
)
def test_an_address_or_disk_that_has_left_the_set_is_a_member_until_it_stops(
    new_host, name, properties, stays
):
    host = new_host(f"{APP} pulls {name}", *active(APP, name))
    host.properties[name] = properties
    runner = host.find_set()
    host.facts.remove(f"{APP} pulls {name}")
    runner.refresh(nothing)
    assert [member.starts for member in runner.members if member.name == name] == [False] * stays
    assert not runner.poll_changes()
    assert (name in names_of(host.find_set().members)) == (stays and name == MOUNT)
    host.facts -= active(name)
    runner.update(nothing)
    assert runner.poll_changes() == stays
    runner.refresh(nothing)
    assert names_of(runner.members) == [APP]


def test_an_address_that_has_moved_to_another_set_of_this_host_is_left_to_that_set(new_host):
    host = new_host(f"{APP} pulls {IP}", *active(APP, IP))
    runner = host.find_set()
    host.facts.remove(f"{APP} pulls {IP}")
    host.files.other_sets = lambda: {OTHER: [SetUnit(IP, "address")]}
    runner.refresh(nothing)
    assert names_of(runner.members) == [APP]


def test_the_first_discovery_finds_a_part_that_systemd_has_not_loaded(new_host):
    host = new_host(f"{PART} part_of {APP}")
    host.properties[APP] = {"parts": ()}
    assert names_of(host.find_set().members) == [APP]
    host.files.hints = lambda: {APP: {PART}}
    assert names_of(host.find_set().members) == [APP, PART]


def test_only_a_new_instance_of_a_template_that_mentions_the_set_needs_a_discovery(new_host):
    host = new_host()
    host.files.hints = lambda: {APP: {"worker@.service"}}
    runner = host.find_set()
    host.facts |= active("getty@1.service")
    assert not runner.poll_changes()
    host.facts |= active("worker@1.service")
    assert runner.poll_changes()
    runner.refresh(nothing)
    assert not runner.poll_changes()


def test_a_helper_loses_its_guard_while_another_unit_uses_it(new_host):
    host = new_host(*LUKS)
    runner = host.find_set()
    assert not runner.was_started()
    host.facts |= active(UNLOCK)
    assert runner.was_started()
    host.facts |= {*chain(OTHER, UNLOCK), *active(OTHER)}
    host.files.guarded = lambda: runner._guards
    runner.refresh(nothing)
    assert (host.actions, runner.poll_changes()) == (["daemon-reload"], False)
    host.facts -= active(OTHER)
    assert runner.poll_changes()


def test_a_discovery_during_which_the_disk_hangs_is_repeated_and_changes_no_guard(new_host):
    host = new_host()
    runner = host.find_set()

    def hang():
        raise TimeoutError

    host.files.other_sets = hang
    host.facts |= set(WITH_PART)
    runner.refresh(nothing)
    assert (host.actions, runner.poll_changes()) == ([], True)


def test_a_mount_that_an_edit_has_removed_is_noticed_without_a_reload(new_host):
    host = new_host(*WITH_PART, f"{APP} pulls {MOUNT}", "job.service part_of app.service")
    host.facts |= {f"job.service pulls {MOUNT}", f"{APP} pulls b.mount"}
    runner = host.find_set()
    assert not runner.has_lost_a_mount
    host.facts.remove(f"{APP} pulls {MOUNT}")
    runner.update(nothing)
    assert runner.has_lost_a_mount


# ---- starting


def test_a_start_unseals_the_slices_and_names_only_what_systemd_would_not_start(new_host):
    enabled = ("side.service part_of app.service", "side.service is enabled")
    host = new_host(*WITH_PART, *enabled, f"{APP} pulls a.slice", f"a.slice part_of {APP}")
    host.facts |= {"multi-user.target pulls side.service", f"job.service part_of {APP}"}
    runner = host.find_set()
    runner.start(nothing)
    assert host.actions == ["unseal a.slice", f"start {APP} side.service"]

    host.facts |= active(APP, "a.slice", "side.service")
    runner.update(nothing)
    runner.start(nothing)
    assert host.actions[-1] == f"start {PART}"
    host.facts |= active(PART)
    runner.update(nothing)
    runner.start(nothing)
    assert host.actions[-1] == "unseal a.slice"


@pytest.mark.parametrize(
    "properties", [{"may_exit": True}, {"was_skipped": True}, {"triggered_by": ("a.timer",)}, {}]
)
def test_a_set_is_up_without_the_parts_that_are_expected_to_stop(new_host, properties):
    host = new_host(*WITH_PART, *active(APP))
    host.properties = {APP: {"since_s": 20.0}, PART: properties}
    runner = host.find_set()
    assert (runner.is_up, runner.active_at) == ((True, 70) if properties else (False, 100))
    assert runner.unstarted == ([] if properties else [PART])
    assert (runner.failure(was_up=False) is None) == bool(properties)
    assert (runner.failure(was_up=True), runner.is_changing) == (None, False)


@pytest.mark.parametrize(
    ("delay_s", "pids", "has_failed"), [(0, [7], False), (0, [], True), (SHORT_LIVED_S, [7], True)]
)
def test_a_part_may_exit_right_after_the_start_of_a_service_with_processes(
    new_host, delay_s, pids, has_failed
):
    host = new_host(*WITH_PART, f"{APP} pulls {IP}")
    runner = host.find_set()
    runner.start(nothing)
    host.facts |= active(APP, IP)
    host.pids[APP] = pids
    host.time += delay_s
    runner.watch(nothing)
    assert bool(runner.failure(was_up=False)) == has_failed
    runner.start(nothing)
    assert runner.failure(was_up=False) == f"has failed ({PART} could not start)"


# ---- watching


def test_systemd_is_queried_only_after_a_change_during_a_change_or_rarely(new_host):
    host = new_host(*WITH_PART, *active(APP, PART))
    host.properties = {APP: {"since_s": 20.0}, PART: {"since_s": 30.0}}
    runner = host.find_set()

    def watch(after_s=0.0, **options):
        """Return whether systemd was queried, and whether a unit has restarted."""
        host.time += after_s
        host.calls.clear()
        has_restarted = runner.watch(nothing, **options)
        return bool(host.calls), has_restarted

    assert [watch(), watch(1), watch(FULL_QUERY_S)] == [(1, 0), (0, 0), (1, 0)]
    assert (runner.is_unchanged, runner.active_at) == (True, 80)
    host.properties[PART] = {"state": "deactivating"}
    assert [watch(force=True), watch(), watch(CHANGING_S)] == [(1, 0), (0, 0), (1, 0)]
    host.properties[PART] = {"since": "later"}
    host.invocations[PART] = "second"
    assert not runner.is_unchanged
    assert [watch(), watch(force=True)] == [(1, 1), (1, 0)]
    host.properties[PART] = {"since": "even later"}
    runner.refresh(nothing)
    assert watch() == (1, 1)
    runner.start(nothing)
    assert watch() == (1, 0)


def test_escaped_processes_are_looked_for_regularly(new_host):
    host = new_host(*active(APP))
    host.properties[APP] = {"pids": (7,)}
    scans = []
    host.escaped = lambda _unit, _group, named=(): scans.append(named) or []
    runner = host.find_set()
    assert scans == [(7,)]
    runner.watch(nothing)
    scans.clear()
    for _ in range(4):
        host.time += ESCAPE_SCAN_S / 2
        runner.watch(nothing)
    assert scans == [(), ()]


@pytest.mark.parametrize(
    ("properties", "had_daemon", "invocation", "has_failed"),
    [
        ({"forks": True, "remains": True}, True, "first", True),
        ({"forks": True, "remains": True}, False, "first", False),
        ({"forks": True, "remains": True}, True, "second", False),
        ({"remains": True}, True, "first", False),
        ({"forks": True}, True, "first", False),
    ],
)
def test_an_init_script_has_failed_if_the_daemon_of_its_current_run_is_gone(
    new_host, properties, had_daemon, invocation, has_failed
):
    host = new_host(*active(APP))
    host.properties[APP] = properties
    host.pids[APP] = [7] * had_daemon
    runner = host.find_set()
    for _ in range(2):
        runner.watch(nothing, force=True)
    assert runner.failure(was_up=True) is None
    host.pids.clear()
    host.invocations[APP] = invocation
    runner.watch(nothing)
    assert runner.failure(was_up=True) == (
        "has failed (no process is left)" if has_failed else None
    )


def test_a_daemon_that_exits_while_systemd_is_queried_may_be_restarting(new_host):
    host = new_host(*active(APP))
    host.properties[APP] = {"forks": True, "remains": True}
    host.pids[APP] = [7]
    runner = host.find_set()
    runner.watch(nothing)
    show = host.show
    host.show = lambda *query: host.pids.clear() or show(*query)
    runner.watch(nothing, force=True)
    assert runner.failure(was_up=True) is None


def test_a_failed_unit_is_the_cause_only_if_it_has_worked_since_the_start(new_host):
    host = new_host(*WITH_PART, *active(APP), f"{PART} has failed")
    host.properties[PART] = {"result": "signal"}
    runner = host.find_set()
    runner.watch(nothing)
    assert runner.failure(was_up=True) is None
    assert runner.failure(was_up=False) == f"has failed ({PART} has failed (signal))"
    host.facts = {*WITH_PART, *active(APP, PART)}
    runner.watch(nothing)
    host.facts = set(WITH_PART)
    runner.watch(nothing)
    assert (runner.failure(was_up=True), runner.unstarted) == ("has ended", [])
    host.facts.add(f"{PART} has failed")
    runner.watch(nothing, force=True)
    assert runner.failure(was_up=True) == f"has failed ({PART} has failed (signal))"
    runner.start(nothing)
    assert runner.failure(was_up=True) is None


def test_a_side_job_counts_as_failed_until_a_run_has_succeeded(new_host):
    host = new_host(*active(APP), f"{PART} part_of {APP}", f"{PART} is oneshot")
    runner = host.find_set()
    runs = [
        ({"state": "activating"}, False),
        ({"state": "activating", "result": "exit-code"}, True),
        ({"state": "activating"}, True),
        ({"state": "inactive"}, False),
        ({"state": "failed", "was_skipped": True}, False),
        ({"state": "failed"}, True),
        ({"state": "active"}, False),
    ]
    for host.properties[PART], has_failed in runs:
        runner.watch(nothing, force=True)
        assert runner.failed_jobs == (PART,) * has_failed


def test_the_control_group_of_a_running_unit_is_remembered_after_its_stop(new_host):
    host = new_host()
    runner = host.find_set()
    for host.properties[APP], group in [
        ({"state": "active", "group": "first"}, "first"),
        ({"state": "activating", "group": "second", "pids": (7,)}, "second"),
        ({"state": "inactive", "group": "a guess"}, "second"),
    ]:
        runner.update(nothing)
        assert runner.members[0].group == group
    host.pids["second"] = [7]
    assert runner.remaining() == [APP]


def test_an_elected_unit_must_run_even_if_a_socket_can_start_it(new_host):
    host = new_host(f"{APP} is active")
    host.properties[APP] = {"triggered_by": ("app.socket",)}
    runner = host.find_set()
    host.facts -= active(APP)
    runner.update(nothing)
    assert runner.root in runner.needed


def test_a_slice_counts_as_started_only_by_its_processes(new_host):
    host = new_host(*WITH_PART, f"{APP} pulls a.slice", f"a.slice part_of {APP}")
    runner = host.find_set()
    assert not runner.was_started()
    host.pids["a.slice"] = [7]
    assert runner.was_started()
