"""Preflight results, storage helpers and extra runs of jobs, as 0.7.0 left them.

`preflighting` in scenarios.py describes the fixture.
"""

import json
from types import SimpleNamespace

import pytest

from raftd.api.base.access import DAEMON
from raftd.api.kv.store import Store
from raftd.ha.local import files, settings
from raftd.ha.local.preflight import Preflight
from raftd.ha.provision.own_files import OwnFiles
from raftd.workloads import agents, jobs, keys
from tests.compatibility.upgrade import standbys
from tests.compatibility.upgrade.releases import V0_7_0
from tests.compatibility.upgrade.stored import unpack_with_hosts, upgraded

UNIT = "app.service"
HOUR_MS = 3_600_000


@pytest.fixture(autouse=True)
def expected(tmp_path):
    return unpack_with_hosts(f"{V0_7_0}-preflighting", tmp_path)


def files_of(directory, node, unit=UNIT):
    return files.Files(unit, str(directory / f"host-{node}"))


@pytest.mark.parametrize(("node", "passes"), [("node2", True), ("node3", False)])
def test_a_new_agent_keeps_the_result_of_the_preflight_command(tmp_path, node, passes):
    standby = files_of(tmp_path, node)
    command = settings.from_table(json.loads(standby.saved_settings())).preflight
    assert command == standbys.PREFLIGHT
    saved = json.loads(standby.state("preflight"))
    host = SimpleNamespace(now=lambda: saved["probed_at"] + 1)
    preflight = Preflight(command, host, standby)
    assert preflight.has_passed == passes
    assert bool(preflight.state.problem) != passes


def test_the_saved_storage_helpers_are_understood(tmp_path):
    (helper,) = files_of(tmp_path, "node1", "web.service").storage_units()
    assert (helper.name, helper.group) == (standbys.HELPER, standbys.HELPER_GROUP)


def test_a_generated_file_with_a_preflight_command_counts_as_unedited(tmp_path, monkeypatch):
    monkeypatch.setattr(files, "TOP", str(tmp_path / "host-node1"))
    monkeypatch.setattr(settings, "DIRECTORY", f"{files.TOP}/etc/raftd/units")
    own = OwnFiles("web.service")
    assert own.found() == {own.settings: standbys.SETTINGS}


@pytest.mark.long
async def test_the_extra_run_and_the_report_are_understood(autojump_clock, tmp_path, expected):
    report_key = keys.report_of(UNIT, files_of(tmp_path, "node3").load_lease().lease)
    job_key = keys.JOBS + standbys.JOB
    async with upgraded(tmp_path, expected["members"]) as cluster:
        store = Store(cluster["node1"].node)
        report_item = await store.get(report_key.encode(), caller=DAEMON, timeout=10)
        job_item = await store.get(job_key.encode(), caller=DAEMON, timeout=10)

    report = agents.decode(report_item.value)
    assert (report.version, report.preflight) == ("0.7.0", agents.CHECK_FAILS)
    assert "status 1" in report.preflight_failure

    run = jobs.read(job_item.value, "node1", time_ms=0, revision=0)
    assert (run.result, run.is_extra, run.overdue_ms) == (jobs.SUCCESS, True, 74 * HOUR_MS)
    assert 0 < run.period_began_ms < run.started_ms, "the extra run has begun no period"
