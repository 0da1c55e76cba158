"""The metrics port of a follower, in virtual time."""

import re
from contextlib import asynccontextmanager

import pytest
import trio

from raftd.api.base.access import DAEMON
from raftd.api.metrics.families import HELP
from raftd.config.config import TABLES
from raftd.config.metrics import Metrics
from raftd.metrics.port import Port
from raftd.setting_table import InvalidSetting
from raftd.state_machine.kv.locks import key_of
from raftd.workloads import disks
from raftd.workloads.keys import UNITS
from raftd.workloads.status import QueueStatus
from tests.raftd.api.conftest import free_mib  # noqa: F401
from tests.raftd.etcd.virtual import served
from tests.raftd.ha.disk_host import RECORD
from tests.raftd.http.wire import Server
from tests.raftd.metrics.reading import parse
from tests.raftd.node.cluster import Held
from tests.support.paths import REPOSITORY

pytestmark = pytest.mark.usefixtures("free_mib")
ROOT = {"caller": DAEMON, "timeout": 5}


class Scraper(Server):
    async def get(self, path, method="GET"):
        wire = self.connect()
        answer = await wire.ask(f"{method} {path} HTTP/1.0\r\n\r\n".encode())
        with trio.fail_after(3):
            while not wire.is_closed:
                await trio.sleep(0.1)
                answer += await wire.ask()
        head, _, body = answer.decode().partition("\r\n\r\n")
        return int(head.split()[1]), body

    async def metrics(self):
        return parse((await self.get("/metrics"))[1])

    async def health(self):
        return [(await self.get(path))[0] for path in ("/livez", "/readyz")]


@asynccontextmanager
async def scraped(directory):
    async with served(directory) as etcd:
        port = Port(etcd.port.scheduler, etcd.port.api, Metrics())
        async with Scraper(None, listener=port.listener) as scraper:
            yield etcd, scraper


async def test_every_metric_has_a_value_and_no_keys(autojump_clock, tmp_path):
    async with scraped(tmp_path) as (etcd, scraper):
        api = etcd.port.api
        await trio.sleep(1)
        commits = (await scraper.metrics())["commit_duration_seconds_count"]
        await etcd.call("Put", key=b"secret", value=b"secret")
        assert (await scraper.metrics())["commit_duration_seconds_count"] == commits + 1
        await etcd.call("Put", key=b"")
        await etcd.call("Put", key=b"raftd/secret")
        await etcd.begin("Watch", {"create_request": {"key": b"secret"}})
        lease = (await api.leases.grant(600_000, **ROOT)).id
        for unit, state in {
            "a": QueueStatus.RUNS,
            "b": QueueStatus.HELD,
            "c": QueueStatus.HELD_STOPPED,
        }.items():
            key = key_of(f"{UNITS}{unit}".encode(), lease)
            await api.store.put(key, state.encode(), lease, **ROOT)
        for job in ('a"\\b', "\x1b[2J\n"):
            await etcd.host.put(
                f"raftd/jobs/{job}",
                '{"run": "a", "every_ms": 60000, "started_ms": 1, "result": "secret"}',
            )
        await etcd.host.put("raftd/mutes/job-failed", '{"until_ms": 0}')
        await etcd.host.put("raftd/disks/shop", disks.encode(RECORD._replace(hosts=("n1", "n2"))))
        await etcd.host.put("raftd/replicas/shop/n1", disks.encode(disks.Report(percent=41)))
        _, text = await scraper.get("/metrics?x=1")
    assert re.findall(r"# TYPE raftd_(\w+)", text) == [*HELP]
    assert "secret" not in text
    assert "\x1b" not in text
    expected = {
        **{f"requests_total grpc {result}": 1 for result in ("ok", "rejected", "denied")},
        "role follower": 1,
        "role leader": 0,
        "watchers": 1,
        "leases": 1,
        "jobs": 2,
        'job_overdue_after_seconds a"\\b': 120,
        "unit_running a": 1,
        "unit_running b": 1,
        "unit_running c": 0,
        'job_failed a"\\b': 1,
        'finding job-failed warning a"\\b': 1,
    }
    assert expected.items() - parse(text).items() == set()


@pytest.mark.long
async def test_a_partitioned_node_is_live_but_not_ready(autojump_clock, tmp_path):
    async with scraped(tmp_path) as (etcd, scraper):
        assert await scraper.health() == [200, 200]
        etcd.isolate()
        assert await scraper.health() == [200, 503]
        await etcd.call("Put", key=b"k")
        found = await scraper.metrics()
        assert (found["ready"], found["writable"], found.get("units")) == (0, 0, None)
        assert found["finding no-quorum critical cluster"] == 1
        assert found["requests_total grpc unavailable"] == 1
        etcd.cluster.network.heal()
        await trio.sleep(10)
        assert await scraper.health() == [200, 200]
        assert (await scraper.metrics())["findings critical"] == 0


@pytest.mark.long
async def test_a_stalled_disk_fails_livez_but_not_the_metrics(autojump_clock, tmp_path):
    async with scraped(tmp_path) as (etcd, scraper):
        held = [Held(etcd.host, name) for name in ("save", "_sizes")]
        try:
            await etcd.call("Put", key=b"k")
            await trio.sleep(10)
            assert (await scraper.get("/livez"))[0] == 503
            assert "disk_free_bytes" not in await scraper.metrics()
        finally:
            for each in held:
                each.release()
        await trio.sleep(1)
        found = await scraper.metrics()
        bucket = "fsync_duration_seconds_bucket"
        assert found[f"{bucket} 16.384"] - found[f"{bucket} 8.192"] == 1


@pytest.mark.long
async def test_a_stalled_event_loop_appears_in_the_metrics(tmp_path, autojump_clock):
    async with scraped(tmp_path) as (_, scraper):
        await trio.sleep(10)
        assert (await scraper.metrics())["event_loop_delay_seconds_sum"] < 0.01
        autojump_clock.jump(20)
        assert 15 < (await scraper.metrics())["event_loop_delay_seconds_sum"] <= 20


async def test_many_scrapers_share_the_work(autojump_clock, tmp_path):
    async def scrape():
        times.append((await scraper.metrics())["process_cpu_seconds_total"])

    times = []
    async with scraped(tmp_path) as (_, scraper), trio.open_nursery() as nursery:
        for _ in range(10):
            nursery.start_soon(scrape)
    assert len(set(times)) in {1, 2}


async def test_head_is_served_and_other_paths_and_methods_are_rejected(autojump_clock, tmp_path):
    async with scraped(tmp_path) as (_, scraper):
        assert await scraper.get("/readyz", "HEAD") == (200, "")
        assert (await scraper.get("/"))[0] == 404
        assert (await scraper.get("/metrics", "POST"))[0] == 405


def test_listen_accepts_only_plaintext_addresses_with_a_port():
    check = TABLES["metrics"]["listen"].check
    assert check("[::1]:9723") == check(["http://[::1]:9723/"]) != check("") == check([])
    for wrong in (9723, True, ":9723", "host", "https://a:1", "tcp://a:1", ["a:1", "a:1"], [""]):
        with pytest.raises(InvalidSetting, match=r".; use "):
            check(wrong)


def test_the_manual_has_every_metric_and_alert():
    page = (REPOSITORY / "docs/reference/metrics.md").read_text()
    rules = (REPOSITORY / "packaging/monitoring/prometheus-alerts.yml").read_text()
    names = [*HELP, *re.findall(r"alert: (\w+)", rules)]
    assert [name for name in names if f"`{name}`" not in page] == []
