"""Mutes, check histories, durable settings and remote holds, as 0.6.0 and later left them.

`holding` in scenarios.py describes the fixture.
"""

import json
from types import SimpleNamespace

import pytest

from raftd.api.base.access import DAEMON
from raftd.api.kv.store import Store
from raftd.ha.agent.check_history import CheckHistory
from raftd.ha.agent.remote_hold import RemoteHold
from raftd.ha.local import settings
from raftd.ha.local.files import Files
from raftd.workloads import agents, keys, mutes
from tests.compatibility.upgrade.agents import TTL_S
from tests.compatibility.upgrade.health import CHECK
from tests.compatibility.upgrade.releases import V0_6_0, V0_7_0
from tests.compatibility.upgrade.stored import unpack_with_hosts, upgraded

UNIT = "app.service"
HOUR_MS = 3_600_000
VERSIONS = {V0_6_0: "0.6.0", V0_7_0: "0.7.0"}


@pytest.fixture(params=VERSIONS)
def release(request):
    return request.param


@pytest.fixture(autouse=True)
def expected(release, tmp_path):
    return unpack_with_hosts(f"{release}-holding", tmp_path)


def files_of(directory, node):
    return Files(UNIT, str(directory / f"host-{node}"))


def test_the_settings_for_the_next_boot_are_understood(tmp_path):
    text = files_of(tmp_path, "node3").saved_settings()
    saved = settings.from_table(json.loads(text))
    assert saved.margins.ttl_s == TTL_S
    assert saved.check.target == CHECK


def test_a_new_agent_keeps_the_history_of_the_check(tmp_path):
    files = files_of(tmp_path, "node1")
    saved_settings = settings.from_table(json.loads(files.state("settings")))
    saved_history = json.loads(files.state("history"))
    history = CheckHistory(saved_settings, None, files)
    assert history.last.missed_grace
    assert history.last._asdict().items() >= saved_history.items()
    assert not history.is_check_changed


def test_a_new_standby_waits_for_the_holder_after_a_restore(tmp_path):
    empty_queue = SimpleNamespace(
        unit=UNIT,
        node="node3",
        identity=lambda: ("node3", "restored"),
        get=lambda key, stale=False: None,
        reports=dict,
        candidates=list,
    )
    hold = RemoteHold(empty_queue, SimpleNamespace(etc=None), files_of(tmp_path, "node3"))
    hold.poll(SimpleNamespace(lease=1), is_requested=False)
    assert hold.awaited == "node2"
    assert not hold.permits_start


@pytest.mark.long
async def test_the_mutes_and_the_report_are_understood(autojump_clock, tmp_path, release, expected):
    failed_host = files_of(tmp_path, "node1")
    report_key = keys.report_of(UNIT, failed_host.load_lease().lease)
    async with upgraded(tmp_path, expected["members"]) as cluster:
        store = Store(cluster["node1"].node)
        mute_page = await store.range(keys.MUTES.encode(), caller=DAEMON, timeout=10)
        report_item = await store.get(report_key.encode(), caller=DAEMON, timeout=10)

    records = {}
    for item in mute_page.items:
        name = item.key.decode().removeprefix(keys.MUTES)
        records[name] = item.value.decode()
    temporary, permanent = mutes.decode_all(records).values()
    assert permanent == mutes.Mute("versions-mixed", "")
    assert temporary.covers("service-local-data", "warning", UNIT)
    assert not temporary.has_expired(expected["muted_at_ms"] + 23 * HOUR_MS)
    assert temporary.has_expired(expected["muted_at_ms"] + 25 * HOUR_MS)

    report = agents.decode(report_item.value)
    assert report.version == VERSIONS[release]
    assert report.missed_grace
