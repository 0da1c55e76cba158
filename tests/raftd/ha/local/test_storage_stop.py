"""Stopping and killing storage helpers, against a systemd that is a list of facts."""

import pytest

from raftd.ha.local.stopper import Stopper
from tests.raftd.ha.local.fake_systemd import Systemd, find_set, nothing
from tests.raftd.ha.local.storage_layouts import (
    ACTIVATE,
    FSCK,
    LUKS_ON_LVM,
    MOUNT,
    OTHER,
    UNLOCK,
    chain,
)
from tests.raftd.ha.unit_graph import APP

START_ORDER = [ACTIVATE, UNLOCK, FSCK, MOUNT, APP]


class RunningSet(Systemd):
    def __init__(self):
        super().__init__([*LUKS_ON_LVM, *(f"{name} is active" for name in START_ORDER)])
        self.properties = {name: {"since_s": at} for at, name in enumerate(START_ORDER, 1)}

    @property
    def stopped(self):
        return [name for verb, name in self.calls if verb == "stop"]


def stopper_of(monkeypatch, systemd):
    runner, _ = find_set(monkeypatch, systemd)
    runner._files.invocation = lambda _: ""
    return Stopper(runner, runner._host)


def test_helpers_stop_after_the_unmount_in_reverse_order(monkeypatch):
    systemd = RunningSet()
    assert stopper_of(monkeypatch, systemd).stop(nothing) == []
    assert systemd.stopped == START_ORDER[::-1]


def test_helpers_stay_while_the_mount_is_busy(monkeypatch):
    systemd = RunningSet()
    systemd.properties[MOUNT]["state"] = "active"
    assert stopper_of(monkeypatch, systemd).stop(nothing) == [MOUNT]
    assert systemd.stopped == [APP, MOUNT]


def test_a_helper_that_does_not_stop_keeps_the_lock(monkeypatch):
    systemd = RunningSet()
    systemd.properties[UNLOCK]["state"] = "deactivating"
    assert stopper_of(monkeypatch, systemd).stop(nothing) == [UNLOCK]


def test_a_helper_keeps_running_if_another_unit_has_begun_to_use_it(monkeypatch):
    systemd = RunningSet()
    stopper = stopper_of(monkeypatch, systemd)
    systemd.facts |= {*chain(OTHER, ACTIVATE), f"{OTHER} is active"}
    assert stopper.stop(nothing) == []
    assert systemd.stopped == [APP, MOUNT, FSCK, UNLOCK]


def test_helpers_have_no_locks_and_are_not_compared(monkeypatch):
    runner, _ = find_set(monkeypatch, RunningSet())
    assert runner.other_locks == ()
    assert runner.comparable == [MOUNT, APP]


@pytest.mark.parametrize(
    "helper, mount_state, is_killed",
    [
        pytest.param({"state": "activating"}, "inactive", True, id="checking"),
        pytest.param({"state": "deactivating", "began_s": 9}, "inactive", True, id="interrupted"),
        pytest.param({"state": "deactivating"}, "inactive", False, id="stop-command"),
        pytest.param({"is_oneshot": False}, "active", False, id="daemon-in-use"),
        pytest.param({"is_oneshot": False}, "inactive", True, id="daemon"),
    ],
)
def test_the_deadline_kills_helpers_that_may_write(monkeypatch, helper, mount_state, is_killed):
    systemd = RunningSet()
    systemd.properties[FSCK] |= {"is_oneshot": True, **helper}
    systemd.properties[MOUNT]["state"] = mount_state
    stopper = stopper_of(monkeypatch, systemd)
    killed = []
    stopper._host.kill = lambda name, _: killed.append(name)
    stopper.kill()
    assert (FSCK in killed) == is_killed
