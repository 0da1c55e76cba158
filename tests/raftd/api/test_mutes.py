"""A mute marks the warnings that it covers, until it expires, and changes nothing else."""

import json
import random

import pytest
import trio
from msgspec.structs import replace

from raftd.api.api import Api
from raftd.api.base.access import DAEMON
from raftd.findings import CODES, CRITICAL, WARNING, finding, ordered
from tests.raftd.api.findings import found, health, later
from tests.raftd.node.cluster import running

pytestmark = pytest.mark.usefixtures("free_mib")
NEVER = {"not-ready", "no-tolerance", "state-diverged"}
SUFFIXES = {
    # the end of a key, and the subjects that it covers
    "": {"n1", "n11", "web.service", "web.target", "a/b"},
    "/n1": {"n1"},
    "/web": {"web.service"},
    "/web.service": {"web.service"},
    "/a/b": {"a/b"},
    "/a": set(),
    "/*": set(),
    "/": set(),
}
CURRENT = ['{"until_ms": 0}', f'{{"until_ms": {10**30}, "later": 1}}']
INEFFECTIVE = ["", "{}", "0", "null", "[" * 5000] + [
    f'{{"until_ms": {each}}}' for each in (1, -1, "false", "NaN", "1e999", '"0"', "9" * 5000)
]


async def test_random_mutes_change_only_the_mark(autojump_clock, tmp_path, monkeypatch):
    dice, records, marked = random.Random(1), {}, 0
    async with running(tmp_path, 1) as cluster:
        host = await cluster.leader()
        before = await host.node.status(timeout=1)

        async def status(**_):
            return before, {}

        monkeypatch.setattr(host.node.status_view, "with_inventories", status)
        for _ in range(60):
            codes, made = [*dice.sample(list(CODES), 8), dice.choice(sorted(NEVER))], []
            for code in codes:
                key = code, dice.choice(list(SUFFIXES))
                records[key] = dice.choice(dice.choice([CURRENT, INEFFECTIVE]))
                await host.put("raftd/mutes/" + "".join(key), records[key])
                for subject in sorted(SUFFIXES[""]):
                    each = finding(code, subject, "cause", "command")
                    each = replace(each, blocks_reboot=dice.random() < 0.5)
                    made.append(replace(each, severity=CRITICAL) if dice.random() < 0.2 else each)
            before = replace(before, findings=tuple(made))
            covered = {
                (code, subject, WARNING)
                for (code, suffix), value in records.items()
                for subject in SUFFIXES[suffix]
                if value in CURRENT and code not in NEVER and "not-ready" not in codes
            }
            expected = tuple(
                replace(each, muted=(each.code, each.subject, each.severity) in covered)
                for each in before.findings
            )
            if "not-ready" not in codes:
                expected = ordered(expected, "n1")
            assert await health(host).status(caller=DAEMON) == replace(before, findings=expected)
            marked += sum(each.muted for each in expected)
    assert marked > 100


async def test_expiry_survives_a_new_leader_and_a_wrong_clock(autojump_clock, tmp_path):
    async with running(tmp_path) as cluster:

        async def marks():
            await trio.sleep(10)
            return {(await found(e))["job-failed", "junk"].muted for e in cluster.hosts.values()}

        leader = await cluster.leader()
        await leader.put("raftd/jobs/junk", "junk")
        until_ms = health(leader).now_ms() + 3_600_000
        await leader.put("raftd/mutes/job-failed", json.dumps({"until_ms": until_ms}))
        await cluster.crash(leader.name)
        await cluster.leader()
        await cluster.start(leader.name)
        later(cluster, 3500)
        cluster["n1"].clock_error += 86_400
        assert await marks() == {True}
        metrics, _ = await Api(cluster["n2"].node, reload=bool).metrics.collect(caller=DAEMON)
        codes = {e["name"]: {s["labels"].get("code") for s in e["samples"]} for e in metrics}
        assert codes["raftd_finding_muted"] == {"job-failed"} < codes["raftd_finding"]
        later(cluster, 100)
        cluster["n1"].clock_error -= 2 * 86_400
        assert await marks() == {False}
