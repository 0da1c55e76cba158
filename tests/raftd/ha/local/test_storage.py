"""Which services are a set's storage helpers, and which devices must exist before its start."""

import pytest

from raftd.ha.local.files import Files
from raftd.ha.systemd.storage import Storage, find_storage
from raftd.ha.systemd.unit_set import discover
from tests.raftd.ha.local.storage_layouts import (
    ACTIVATE,
    BY_UUID,
    DISK,
    FSCK,
    LAYOUTS,
    LUKS,
    LVM,
    MAPPED,
    MOUNT,
    OTHER,
    PLAIN,
    UNLOCK,
    chain,
)
from tests.raftd.ha.unit_graph import APP, BOOT, graph


def storage_of(units, others=(), previous=()):
    sets = {root: discover(units, root) for root in others}
    return find_storage(units, discover(units, APP, others), sets, previous)


def guarded(storage):
    return {unit.name for unit in storage.guarded}


def change(units, name, **properties):
    units.units[name] = units[name]._replace(**properties)


@pytest.mark.parametrize("layout", LAYOUTS)
def test_helpers_are_guarded_and_only_the_disk_must_exist(layout):
    facts, expected = LAYOUTS[layout]
    storage = storage_of(graph(*facts))
    assert guarded(storage) == expected
    assert storage.devices == ["/dev/sdb"]
    assert not storage.warnings


@pytest.mark.parametrize(
    "facts",
    [
        [*chain(MOUNT, "login.service"), f"{BOOT} pulls login.service"],
        [*chain(MOUNT, "multipathd.service", "own.service"), "multipathd.service is active"],
        chain(MOUNT, "network-online.target", "wait-online.service"),
        [*chain(MOUNT, "srv.mount", "systemd-fsck@b.service"), f"{BOOT} pulls srv.mount"],
        chain(APP, "migrate.service"),
        [*chain(APP, "migrate.service"), f"{MOUNT} pulls {APP}"],
        chain(FSCK, "systemd-fsckd.socket"),
    ],
)
def test_other_dependencies_stay_unguarded(facts):
    storage = storage_of(graph(*PLAIN, *facts))
    assert guarded(storage) == {FSCK}
    assert storage.devices == ["/dev/sdb"]
    assert not storage.warnings


def test_a_volume_that_the_boot_unlocks_stays_unguarded():
    storage = storage_of(graph(*LUKS, *chain("sysinit.target", "cryptsetup.target", UNLOCK)))
    assert guarded(storage) == {FSCK}


def test_an_enabled_set_does_not_make_its_helpers_part_of_the_boot():
    assert guarded(storage_of(graph(*PLAIN, f"{BOOT} pulls {APP}"))) == {FSCK}


@pytest.mark.parametrize("user, name", [(DISK, "mdmon@md0.service"), (MOUNT, "lvmlockd.service")])
def test_packaged_daemons_stay_unguarded(user, name):
    units = graph(*PLAIN, f"{user} pulls {name}", f"{name} is active")
    change(units, name, path=f"/lib/systemd/system/{name}")
    assert guarded(storage_of(units)) == {FSCK}


def test_an_enabled_backup_timer_does_not_take_a_disk_out_of_the_set():
    backup = [*chain(OTHER, MOUNT), f"b.timer triggers {OTHER}", "timers.target pulls b.timer"]
    units = graph(*PLAIN, *backup)
    assert [member.name for member in discover(units, APP)] == [APP, MOUNT]
    assert guarded(storage_of(units)) == {FSCK}
    without_disk = graph(*chain(APP, MOUNT), *backup)
    assert [member.name for member in discover(without_disk, APP)] == [APP]


def test_a_helper_that_requires_its_mount_does_not_take_it_out_of_the_set():
    grow = "systemd-growfs@a.service"
    units = graph(*PLAIN, *chain(grow, MOUNT), f"{MOUNT} pulls {grow}", f"{grow} is active")
    assert [member.name for member in discover(units, APP)] == [APP, MOUNT]
    assert guarded(storage_of(units)) == {FSCK, grow}


def test_a_replicated_disk_has_no_helpers():
    facts = chain(APP, MOUNT, "raftd-disk@a.service", "raftd-replica@a.service")
    storage = storage_of(graph(*facts, *chain(MOUNT, "dev-drbd100.device")))
    assert not any(storage)


def test_the_device_of_a_mount_must_exist_although_another_mount_has_a_helper():
    quota = "systemd-quotacheck.service"
    with_quota = [f"b.mount pulls {quota}", f"b.mount before {quota}", f"{FSCK} before {quota}"]
    storage = storage_of(graph(*LUKS, *chain(APP, "b.mount", BY_UUID), *with_quota))
    assert storage.devices == ["/dev/disk/by-uuid/1", "/dev/sdb"]


def test_a_helper_of_two_sets_is_reported_and_loses_its_guard(tmp_path):
    units = graph(*LVM, *chain(OTHER, "b.mount", ACTIVATE))
    change(units, ACTIVATE, pulled_by=())  # systemd has forgotten the stopped units
    other_files = Files(OTHER, str(tmp_path))
    other_files.save_storage(find_storage(units, discover(units, OTHER), {}))
    assert [unit.name for unit in other_files.storage_units()] == [ACTIVATE]

    storage = storage_of(units, [OTHER])
    assert [helper.name for helper in storage.helpers] == [FSCK]
    (warning,) = storage.warnings
    assert f"{ACTIVATE} can run without the lock, because {OTHER}" in warning
    Files(APP, str(tmp_path)).save_storage(storage)
    assert other_files.storage_units() == []


def test_a_running_unit_shares_a_helper_unless_it_stops_with_the_set():
    facts = [*LUKS, *chain(OTHER, MAPPED), f"{OTHER} is active"]
    assert storage_of(graph(*facts)).shared[UNLOCK] == OTHER
    assert not storage_of(graph(*facts, *chain(OTHER, APP))).shared


def test_a_former_helper_stays_until_it_has_stopped():
    previous = storage_of(graph(*LVM)).guarded
    running = graph(*PLAIN, f"{ACTIVATE} is active")
    assert guarded(storage_of(running, previous=previous)) == {FSCK, ACTIVATE}
    assert guarded(storage_of(graph(*PLAIN), previous=previous)) == {FSCK}


def test_a_volume_that_the_set_could_not_unlock_again_is_left_alone():
    """fstab has the UUID, and the administrator unlocks the volume manually."""
    units = graph(*chain(APP, MOUNT, MAPPED, UNLOCK), f"{MOUNT} is active")
    targets = [f"blockdev@{name.removesuffix('.device')}.target" for name in (BY_UUID, MAPPED)]
    change(units, MOUNT, what="/dev/mapper/a", after=targets)
    assert storage_of(units) == Storage([], {}, ["/dev/disk/by-uuid/1"])


def test_a_device_counts_as_missing_while_udev_marks_it_as_not_ready(tmp_path):
    files = Files(APP, str(tmp_path))
    assert files.lacks_device("/dev/md0")
    for directory in ("dev", "run/udev/data"):
        (tmp_path / directory).mkdir(parents=True)
    (tmp_path / "dev/md0").symlink_to("/dev/null")
    assert not files.lacks_device("/dev/md0")
    (tmp_path / "run/udev/data/c1:3").write_text("E:SYSTEMD_READY=0\n")
    assert files.lacks_device("/dev/md0")
