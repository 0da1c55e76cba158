"""The agent's journal: silent when idle, brief about outages, and complete at the debug level."""

from __future__ import annotations

import random
import re
from types import SimpleNamespace

import pytest

from raftd.client.calls import wire
from raftd.client.pool import Pool
from raftd.errors import Busy, Invalid, NoQuorum
from raftd.ha.agent.call_log import CallLog
from raftd.ha.local.settings import CheckSettings
from raftd.workloads.keys import MOVES
from tests.raftd.ha.agent.elections import UNIT, make_world
from tests.raftd.ha.agent.steps import move_request, three
from tests.raftd.ha.base.recording_log import RecordingLog, flag

__all__ = ["flag", "make_world", "three"]

OUTAGE = ["<4>calls to the node keep failing", "<5>calls to the node work again"]


def about_calls(lines):
    return [line.partition(":")[0] for line in lines if "calls to the node" in line]


@pytest.mark.long
def test_an_idle_agent_is_silent_and_the_debug_log_explains_a_failover(three, flag):
    world = three(check=CheckSettings("command", "check --secret"))
    machines = world.machines.values()
    for each in machines:
        each.said, each.debug_log = [], RecordingLog()
    world.run(12)
    assert [each.said + each.debug_log.lines for each in machines] == [[], [], []]
    flag.touch()
    world.run(3)
    world["node1"].check_status = 3
    world.run(12)
    old, new, other = ("\n".join(each.debug_log.lines) for each in machines)
    assert re.search(r"state RUNNING.*and passed.*and failed \(status 3\): 1 of 3", old, re.DOTALL)
    assert "RUNNING -> STOPPING on HUNG: app.service has failed (check: status 3)" in old
    assert re.findall(r"-> (\w+) on \w+: \w", new) == ["CLAIMING", "STARTING", "RUNNING"]
    assert "this host ranks first" in new
    assert "may start the set: this host is eligible" in new
    assert re.findall(r"not taking the set: (\d) ahead", other) == ["2", "1"]
    assert "secret" not in old + new + other


@pytest.mark.long
def test_an_unreadable_move_request_is_logged_once(three, monkeypatch):
    world, do = three(), Pool.do

    async def fail_for_the_request(pool, call, *more):
        if call.parameters.get("key") == wire(f"{MOVES}{UNIT}"):
            raise Busy("too many reads")
        return await do(pool, call, *more)

    monkeypatch.setattr(Pool, "do", fail_for_the_request)
    move_request(world, "node2")
    world.run(15)
    assert world["node1"].said[-1] == f"{OUTAGE[0]}: Get {MOVES}{UNIT}: too many reads"
    monkeypatch.setattr(Pool, "do", do)
    world.run(6)
    assert (about_calls(world["node1"].said), world.running()) == (OUTAGE, ["node2"])


@pytest.mark.long
@pytest.mark.parametrize("name", ["node1", "node2"])
def test_a_partition_and_a_stopped_node_are_each_logged_once(three, name):
    world = three()
    world[name].cut()
    world.run(60)
    assert about_calls(world[name].said) == OUTAGE[:1]
    world[name].heal()
    world.run(15)
    world.nodes.restart(name, 12)
    world.run(30)
    assert about_calls(world[name].said) == OUTAGE * 2


@pytest.mark.parametrize("seed", range(10))
def test_only_a_lasting_outage_is_logged_and_local_reads_do_not_end_it(seed):
    chance, lines, now = random.Random(seed), [], 0.0
    calls = CallLog(SimpleNamespace(now=lambda: now, log=lines.append, debug=str))

    def run(seconds, error=None, *, writes=True):
        nonlocal now
        end = now + seconds
        while (now := now + chance.uniform(0.1, 1)) < end:
            calls.record("Get", False, None)
            if writes:
                calls.record("Txn", True, error)

    for _ in range(20):
        lines.clear()
        error, seconds = chance.choice([NoQuorum(), Invalid()]), chance.choice([1, 4, 8, 100])
        expected = OUTAGE if isinstance(error, NoQuorum) and seconds > 5 else []
        run(seconds, error)
        run(chance.choice([0, 30]), writes=False)
        assert about_calls(lines) == expected[:1]
        run(5)
        assert about_calls(lines) == expected
