"""`Stopper` stops and kills the members of a set in a safe order, and confirms the result."""

from functools import partial

import pytest

from raftd.ha.base.background import IO_TIMEOUT_S
from raftd.ha.base.strict_files import Unreadable
from raftd.ha.local.disk_processes import DiskMounts
from raftd.ha.local.stopper import VERIFY_S, Stopper
from raftd.ha.systemd.unit_set import lock_names
from tests.raftd.ha.agent.elections_host import FakeProbe
from tests.raftd.ha.local.fake_systemd import SetHost, nothing
from tests.raftd.ha.unit_graph import APP, BOOT, IP, IP_ETH1

MOUNT = "srv.mount"
PART = "part.service"
SLICE = "app.slice"
DUMP = "dump.service"


def member(name):
    return (f"{APP} pulls {name}", f"{name} part_of {APP}", f"{name} is active")


@pytest.fixture
def new_host(monkeypatch):
    return partial(SetHost, monkeypatch, f"{APP} is active")


@pytest.fixture
def with_disk(new_host):
    def with_disk(*facts):
        host = new_host(f"{APP} pulls {MOUNT}", f"{MOUNT} is active", *facts)
        host.properties[MOUNT] = {"what": "/dev/sdb"}
        return host

    return with_disk


def stopper_of(host):
    return Stopper(host.find_set(), host)


# ---- stopping


def test_a_disk_is_unmounted_after_the_members_their_leftovers_and_its_other_users(with_disk):
    user = (f"{DUMP} pulls {MOUNT}", f"{DUMP} requires {MOUNT}", f"{DUMP} is active")
    host = with_disk(*member(IP), *user)
    host.escaped_pids[APP] = [7]
    assert stopper_of(host).stop(nothing) == []
    assert host.actions == [
        f"stop {APP} {IP}",
        f"kill {APP}",
        f"stop {DUMP}",
        "clear /srv",
        f"stop {MOUNT}",
        f"remove {IP}",
    ]


def test_a_disk_stays_mounted_and_nothing_is_killed_while_a_member_is_stopping(with_disk):
    host = with_disk()
    host.properties[APP] = {"state": "deactivating"}
    host.pids[APP] = [7]
    assert stopper_of(host).stop(nothing) == [APP, MOUNT]
    assert host.actions == [f"stop {APP}"]


def test_a_service_that_a_socket_has_started_meanwhile_is_left_for_the_next_attempt(new_host):
    host = new_host(*member("app.socket"))
    stopper = stopper_of(host)
    host.facts |= {f"app.socket triggers {PART}", f"{PART} is active"}
    assert stopper.stop(nothing) == [PART]
    assert stopper.stop(nothing) == []


def test_a_part_that_a_reload_has_added_is_stopped_too(new_host):
    host = new_host()
    stopper = stopper_of(host)
    host.facts |= set(member(PART))
    host.files.reloads += 1
    assert stopper.stop(nothing) == [PART]


def test_an_address_that_another_running_unit_has_is_not_removed(new_host):
    host = new_host(*member(IP), f"{IP_ETH1} is active")
    assert stopper_of(host).stop(nothing) == []
    assert f"remove {IP}" not in host.actions


@pytest.mark.parametrize(
    ("must_exit", "was_active", "queries"), [(False, True, 0), (False, False, 1), (True, True, 2)]
)
def test_a_slow_stop_is_examined_only_to_find_its_processes_or_a_deadlock(
    new_host, must_exit, was_active, queries
):
    host = new_host()
    host.must_exit = must_exit
    if not was_active:
        host.facts.clear()
    stopper = stopper_of(host)
    waits = []

    def take_a_second(wait):
        host.calls.clear()
        for _ in range(4):
            host.time += 0.25
            wait()
        assert len(host.calls) == queries

    host.during_run = take_a_second
    stopper.stop(lambda: waits.append(host.time))
    assert len(waits) == 4


def test_a_stop_job_that_waits_for_the_exiting_agent_is_forced(new_host):
    agent = "raftd-elect@app.service"
    host = new_host(*member("app.socket"), f"app.socket before {agent}")
    host.must_exit = True
    stopper = stopper_of(host)

    def deadlock(wait):
        host.during_run = nothing
        host.facts.remove(f"{APP} is active")
        host.pids[APP] = [7]
        host.properties = {name: {"state_with_job": "active"} for name in ("app.socket", agent)}
        host.time += 1
        wait()

    host.during_run = deadlock
    stopper.stop(nothing)
    forced = "stop --no-block --job-mode=ignore-dependencies app.socket"
    assert host.actions[1:] == [f"kill {APP}", forced]


# ---- killing


def test_a_kill_seals_the_slices_first_and_examines_spared_services_last(with_disk):
    host = with_disk(*member(IP), *member(SLICE), *member(PART), *member("app.timer"))
    host.properties[PART] = {"remains": True}
    stopper = stopper_of(host)
    stopper.prepare_stop()
    stopper.kill()
    assert host.actions[0] == f"seal {SLICE}"
    assert sorted(host.actions[1:3]) == [f"kill {APP}", f"kill {SLICE}"]
    assert host.actions[3:] == [f"remove {IP}", "clear /srv", f"kill [] of {PART}"]


def test_a_kill_spares_only_what_a_stop_command_has_started(new_host):
    host = new_host(*member(SLICE), *member(PART))
    host.properties = {APP: {"group": f"{SLICE}/{APP}"}, PART: {"remains": True}}
    host.pids = {f"{SLICE}/{APP}": [7]}
    host.escaped_pids[APP] = [8]
    runner = host.find_set()
    runner.external.spared = {APP: False}
    stopper = Stopper(runner, host)
    stopper.kill()
    assert host.actions.pop() == f"kill None of {APP}"
    host.actions.clear()
    host.pids[PART] = [9]
    stopper.prepare_stop()
    host.pids[f"{SLICE}/{APP}"] = [7, 10]
    stopper.kill()
    assert sorted(host.actions) == [
        f"kill [7, 8] of {APP}",
        f"kill {SLICE} except ['{SLICE}/{APP}']",
        f"kill {PART}",
    ]


def test_a_new_process_kills_nothing_of_a_service_that_was_empty_when_its_stop_began(new_host):
    host = new_host()
    host.load_spared = lambda _: {APP: True}
    stopper_of(host).kill()
    assert host.actions == [f"kill [] of {APP}"]


# ---- the locks of former members


@pytest.mark.parametrize("remains", ["invocation", "state", "process", "restart"])
def test_the_lock_of_a_former_member_is_kept_while_anything_of_it_is_left(new_host, remains):
    host = new_host()
    stopper = stopper_of(host)
    show = host.show
    match remains:
        case "invocation":
            host.files.started = lambda: {PART}
        case "state":
            host.properties[PART] = {"state": "deactivating"}
        case "process":
            host.pids[PART] = [7]
        case "restart":
            host.show = lambda *query: (show(*query), host.facts.add(f"{PART} is active"))[0]
    assert stopper.unused_locks({PART, *lock_names(IP)}, nothing) == lock_names(IP)
    if remains in {"state", "process"}:
        host.properties = host.pids = {}
        assert stopper.unused_locks({PART}, nothing) == set()
        host.time += VERIFY_S
        assert stopper.unused_locks({PART}, nothing) == {PART}


# ---- disks that stay mounted elsewhere


@pytest.mark.parametrize(
    ("directories", "where"),
    [
        ((), "in another mount namespace"),
        (("/mnt/copy",), "on /mnt/copy"),
        (("/srv",), "on /srv"),
        (("/mnt/copy", "/"), None),
        (("/mnt/copy", "/home"), None),
    ],
)
def test_a_disk_is_in_use_wherever_it_is_mounted_unless_it_is_the_hosts_own(
    with_disk, directories, where
):
    host = with_disk(f"{BOOT} pulls /home", f"{BOOT} pulls /srv")
    host.mounted = DiskMounts("8:16", directories)
    stopper = stopper_of(host)
    assert stopper.stop(nothing) == ([f"{MOUNT} (still mounted {where})"] if where else [])
    assert host.actions.count("clear /srv") == (2 if where else 1)
    assert stopper.disks.are_unused(nothing) == (where is None)


def test_the_stop_waits_for_the_kill_of_a_disks_users_but_not_indefinitely(with_disk):
    host = with_disk()
    host.facts.remove(f"{MOUNT} is active")
    host.mounted = DiskMounts("8:16")
    killers = []
    host.clear_disk = lambda *_: killers.append(FakeProbe(None)) or killers[-1]
    disks = stopper_of(host).disks

    def wait():
        host.time += 1

    assert disks.clear(wait) == disks.clear(wait) != []
    assert (len(killers), host.time) == (1, 100 + 2 * IO_TIMEOUT_S)

    def finish():
        killers[-1].status = 0
        host.mounted = DiskMounts()

    killers[0].status = 0
    assert (disks.clear(finish), len(killers)) == ([], 2)


def test_a_mount_outside_the_running_set_is_reported_until_the_host_mounts_it_at_boot(with_disk):
    host = with_disk()
    host.mounted = DiskMounts("8:16", ("/srv", "/srv/inner", "/srv2"))
    runner = host.find_set()
    disks = Stopper(runner, host).disks
    disks.find_outside_mounts(nothing)
    assert disks.outside_mounts == ("/srv2",)

    def fail(_source):
        raise Unreadable("/proc/self/mountinfo", "Input/output error")

    host.mounts_of = fail
    disks.find_outside_mounts(nothing)
    del host.mounts_of
    host.calls.clear()
    assert disks.outside_mounts == ("/srv2",)
    disks.find_outside_mounts(nothing)
    assert host.calls == []
    host.facts.add(f"{BOOT} pulls /srv2")
    runner.generation += 1
    disks.find_outside_mounts(nothing)
    assert disks.outside_mounts == ()
