"""Checks, notifications, back-offs and generated unit files, as 0.5.0 and later left them.

`checking` in scenarios.py describes the fixture.
"""

import json
from types import SimpleNamespace

import pytest

from raftd.api.base.access import DAEMON
from raftd.api.kv.store import Store
from raftd.ha.agent import eligibility
from raftd.ha.local import files, settings
from raftd.ha.local.check import Check
from raftd.ha.local.notifications import START, Notifications
from raftd.ha.provision.own_files import OwnFiles
from raftd.workloads import agents, keys
from raftd.workloads.fact_codes import Code
from tests.compatibility.upgrade.releases import V0_5_0, V0_6_0, V0_7_0
from tests.compatibility.upgrade.stored import unpack_with_hosts, upgraded

UNIT = "app.service"
NOTIFY_FAILURE = "the notify command failed for start (status 1)"


@pytest.fixture(params=[V0_5_0, V0_6_0, V0_7_0])
def expected(request, tmp_path):
    return unpack_with_hosts(f"{request.param}-checking", tmp_path)


@pytest.fixture
def holder(tmp_path, expected):
    return files.Files(UNIT, str(tmp_path / "host-node3"))


def saved_settings(holder):
    return settings.from_table(json.loads(holder.state("settings")))


def test_a_new_agent_continues_the_check(holder):
    saved = json.loads(holder.state("check"))
    host = SimpleNamespace(now=lambda: saved["probed_at"] + 1)
    check = Check(saved_settings(holder).check, host, holder)
    assert check.has_passed
    assert vars(check.state).items() >= saved.items()


def test_a_new_agent_reports_the_failed_notification_and_does_not_repeat_it(holder):
    notifications = Notifications(UNIT, saved_settings(holder), None, holder)
    notifications.add(START, "node3")
    assert (notifications.is_busy, notifications.failure) == (False, NOTIFY_FAILURE)


def test_a_new_agent_keeps_every_field_of_the_back_off(expected):
    inherited = eligibility.decode(json.dumps(expected["eligibility"]))
    assert inherited.is_broken
    assert json.loads(eligibility.encode(inherited)).items() >= expected["eligibility"].items()


def test_the_files_of_units_add_count_as_unedited(tmp_path, monkeypatch, expected):
    monkeypatch.setattr(files, "TOP", str(tmp_path / "host-node1"))
    monkeypatch.setattr(settings, "DIRECTORY", f"{files.TOP}/etc/raftd/units")
    own = OwnFiles("web.service")
    assert set(own.found()) == {own.settings, own.drop_in("web.service")}


@pytest.mark.long
async def test_the_flap_and_the_report_are_understood(autojump_clock, tmp_path, expected, holder):
    stored = [bytes.fromhex(key) for key, *_ in expected["keys"]]
    (flap,) = [key for key in stored if key.startswith(keys.flaps_of(UNIT).encode())]
    async with upgraded(tmp_path, expected["members"]) as cluster:
        store = Store(cluster["node1"].node)
        assert (await store.get(flap, caller=DAEMON, timeout=10)).value == b"node2"
        key = keys.report_of(UNIT, holder.load_lease().lease).encode()
        report = agents.decode((await store.get(key, caller=DAEMON, timeout=10)).value)
    assert report.check == agents.CHECK_PASSES
    assert report.texts(Code.NOTIFY_FAILED) == [NOTIFY_FAILURE]
    assert report.values["failures"] == "2"
