"""Rolling upgrades from the previous release."""

import json
import subprocess
from pathlib import Path
from random import Random

import pytest

from raftd.storage import document
from tests.compatibility.upgrade import history
from tests.compatibility.upgrade.elections import despite_elections
from tests.compatibility.upgrade.history import PREVIOUS
from tests.compatibility.upgrade.live.checks import context_of, has_new_level, wait_until_equal
from tests.compatibility.upgrade.live.steps import encrypted, restart, transfer_leadership
from tests.compatibility.upgrade.releases import (
    CURRENT,
    LEVELS,
    NOT_NOW,
    V0_3_0,
    install,
    python,
    raftctl,
    run,
)
from tests.compatibility.upgrade.scenarios import cluster_of, keys_of, write
from tests.compatibility.upgrade.stored import content
from tests.support.waiting import wait_until

PROGRAM = Path(__file__).with_name("program.py")
LOCK_OPTIONS = {"ttl": 60}
"""The lock must outlast a restart of its node on a slow machine."""


def wait_for_writes(cluster, programs):
    def count(name):
        assert programs[name].poll() is None, f"the program on {name} has failed"
        with cluster[name].client() as client:
            return int(despite_elections(client.get, f"count/{name}", 30_000) or 0)

    before = {name: count(name) for name in programs}
    wait_until(lambda: all(count(n) > before[n] + 10 for n in programs), "all programs write")


def test_writes_a_watch_and_a_lock_continue_during_a_rolling_upgrade():
    with encrypted(PREVIOUS) as cluster:
        first, second, third = cluster
        programs, options = {}, json.dumps(LOCK_OPTIONS)
        for node in cluster:
            program = subprocess.Popen(
                **python(PREVIOUS, node, PROGRAM, node.name, options), stdin=subprocess.PIPE
            )
            programs[node.name] = cluster.belongings.enter_context(program)
            cluster.belongings.callback(program.kill)
        wait_for_writes(cluster, programs)
        for node, release in (
            (first, CURRENT),
            (second, CURRENT),
            (first, PREVIOUS),
            (first, CURRENT),
        ):
            restart(cluster, node, release)
            wait_for_writes(cluster, programs)
            transfer_leadership(PREVIOUS, node)
            wait_for_writes(cluster, programs)
            raftctl(PREVIOUS, node, "snapshot take")
            assert context_of(node).level <= LEVELS[PREVIOUS]
        raftctl(PREVIOUS, third, "reseed", repeat_on=NOT_NOW)  # from a newer leader's snapshot
        restart(cluster, third, CURRENT)
        wait_until(lambda: all(map(has_new_level, cluster)), "the level rises")
        wait_for_writes(cluster, programs)
        for program in programs.values():
            program.stdin.close()
            assert program.wait(60) == 0
        wait_until_equal(cluster)
        alarms = ("damaged", "corrupt", "differ", "diverged")
        assert not any(word in node.log for node in cluster for word in alarms)


@pytest.mark.parametrize("old_node_leads", [False, True])
def test_both_releases_compute_the_same_hashes(old_node_leads):
    """The tables are first compared when the last member has started.

    Until then, an old leader keeps the level below the baseline, where a new node cannot write."""
    history.require(PREVIOUS)
    with cluster_of(CURRENT, 3) as cluster:
        new, old, _ = cluster
        install(PREVIOUS, old)
        leader, follower = (old, new) if old_node_leads else (new, old)
        follower.settings["priority"] = 0
        for node in (leader, follower):
            node.start()
        wait_until(lambda: cluster.wait_for_leader() is leader, f"{leader.name} leads")
        write(PREVIOUS, leader, Random(1))
        wait_until_equal(cluster.start(), level=LEVELS[PREVIOUS])
        write(PREVIOUS, follower, Random(2))
        wait_until_equal(cluster, level=LEVELS[PREVIOUS])


@pytest.mark.parametrize("release", [V0_3_0, PREVIOUS])
def test_the_earlier_release_refuses_the_directory_only_if_it_has_a_higher_level(release):
    history.require(release)
    with cluster_of(CURRENT, 1).start() as cluster:
        (node,) = cluster
        cluster.wait_until_writable(node)
        wait_until(lambda: has_new_level(node), "the level rises")
        keys = keys_of(node)
        node.kill()
        before = content(node.data)
        install(release, node)
        node.start()
        if LEVELS[release] < LEVELS[CURRENT]:
            node.wait_for_exit(65)
            assert f"format version {document.VERSION} is newer" in node.log
            assert content(node.data) == before
        else:
            cluster.wait_for_leader()
            assert keys_of(node) == keys


CALLS = (
    *("kv put a 1", "kv cas a --expect 1 2", "kv get a", "kv range", "kv history a", "kv delete a"),
    *("lock x -- true", "locks", "status", "members", "log tail -n 1", "log info", "jobs"),
    *("kv put b 1", "snapshot take", "snapshot list", "snapshot save backup", "version"),
)


def test_the_earlier_raftctl_gets_the_same_fields():
    def fields(release):
        with cluster_of(release, 1, check_interval_ms=86_400_000).start() as cluster:
            for call in CALLS:
                words = ("-o", "json", "--timeout", "60", *call.split())
                output = run(PREVIOUS, cluster["node1"], "raftctl", *words)
                yield set(json.loads(output.partition("\n")[0] or "{}"))

    for call, before, now in zip(CALLS, list(fields(PREVIOUS)), list(fields(CURRENT)), strict=True):
        assert before <= now, call
