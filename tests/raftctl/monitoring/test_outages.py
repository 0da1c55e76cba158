"""Compares the outages in `raftctl events` and `raftctl explain` with the true ones."""

from __future__ import annotations

import json
import random
from contextlib import suppress
from functools import partial

import pytest

from raftctl.diagnosis.explain import failures, moves, outages
from raftctl.diagnosis.explain.history import KeyChange
from raftctl.diagnosis.explain.outage import Outage
from raftd.errors import CallFailed
from raftd.ha.agent.holder import STEADY_S
from raftd.ha.base.margins import Margins
from tests.raftctl.monitoring.unit_history import FIRST, LOCK, serve
from tests.raftd.ha.agent.elections import UNIT, make_world
from tests.raftd.ha.agent.elections_host import TARGET
from tests.raftd.ha.agent.elections_nodes import ADMIN
from tests.raftd.ha.agent.steps import CHECK, hold, move_request, resume, seeds, three

__all__ = ["make_world", "three"]

SLACK_S = 2.5
"""An agent looks at its units and writes its report about once a second."""
SLOW_STOP_S = 3
"""If somebody else stops the unit, the agent may notice that only at the end of the stop."""


class Truth:
    """Records when the unit is active on no connected host, by the clock of the log entries."""

    def __init__(self, world, *, serves_when_cut=False):
        self.gaps = []
        self._serves_when_cut = serves_when_cut
        self._world, check = world, world.check
        self._clock = world.nodes.cluster["node3"].node.core.wall_clock
        world.check = lambda: (check(), self._look())

    def _look(self):
        machines = self._world.machines.values()
        cut = () if self._serves_when_cut else self._world.nodes._cut
        is_up = any(each.state == "active" and each.name not in cut for each in machines)
        is_open = bool(self.gaps) and self.gaps[-1][1] is None
        if is_up and is_open:
            self.gaps[-1][1] = self._clock()
        elif not is_up and not is_open:
            self.gaps.append([self._clock(), None])


def shown(world, monkeypatch):
    async def read(key):
        store = world.nodes._api.store
        found = await store.history(key.encode(), prefix=True, limit=1000, stale=True, **ADMIN)
        assert not found.more
        return found.events

    def history(_connection, key, *, prefix):
        for each in world.do(partial(read, key)):
            text = (each.value or b"").decode()
            origin = (each.revision, each.time_ms, each.node)
            yield KeyChange(*origin, each.key.decode(), text, each.value is None, each.lease)

    for module in (failures, moves, outages):
        monkeypatch.setattr(module, "history", history)
    return outages.outages(None, world.unit, is_elected=True)


def faults(world, chance):
    """Each begins while one host serves. node3 stays connected, so that it remains the leader."""
    holder = world[world.running()[0]]
    other = world[chance.choice(sorted(set(world.machines) - {holder.name}))]

    def restart():
        holder.end("success")
        holder.start()

    def stop_all_agents():
        for each in world.machines.values():
            each.stop_elect()
        world.run(chance.uniform(10, 60))
        holder.elect()  # the service returns to the same host

    def stop_in_maintenance_mode():
        hold(world, holder.name)
        world.run(5)
        holder.stop()
        world.run(chance.uniform(3, 20))
        resume(world)

    def replace_agent_in_maintenance_mode():
        hold(world, holder.name)
        world.run(5)
        holder.stop_elect()
        world.run(20)
        holder.elect()
        world.run(5)
        resume(world)

    return [
        *[restart, stop_all_agents, stop_in_maintenance_mode, holder.stop_elect],
        lambda: holder.end("signal"),
        lambda: move_request(world, other.name),
        *[holder.power_off, holder.cut] * (holder.name != "node3"),
        *[holder.kill_elect, other.kill_elect, other.stop_elect, replace_agent_in_maintenance_mode],
    ]


@pytest.mark.parametrize("seed", seeds(3))
def test_the_outages_are_those_that_happened(three, monkeypatch, seed):
    chance, world = random.Random(seed), three()
    truth = Truth(world)
    for _ in range(10):
        for each in world.machines.values():
            each.start_s, each.stop_s = chance.uniform(1.5, 8), chance.choice((0.1, SLOW_STOP_S))
        with suppress(CallFailed):
            chance.choice(faults(world, chance))()
        world.run(35)
        for each in world.machines.values():
            each.heal()
            each.elect()
        world.run(chance.uniform(30, 40))
    for each in world.machines.values():
        each.stop_elect()
    world.run(10)
    found = shown(world, monkeypatch)
    assert len(found) == len(truth.gaps) > 3
    for outage, (start, end) in zip(found, truth.gaps, strict=True):
        assert (outage.earliest_ms or 0) / 1000 - SLACK_S <= start
        assert start <= outage.start_ms / 1000 + SLACK_S
        assert (end and pytest.approx(end, abs=SLACK_S)) == (outage.end_ms and outage.end_ms / 1000)


@pytest.mark.long
@pytest.mark.parametrize("report", ["written", "delayed", "repeated"])
def test_each_suspension_of_an_address_is_one_outage(three, monkeypatch, report):
    world = three(unit=TARGET)
    holder, gaps = world["node1"], []
    world.can_write = report != "delayed"
    if report == "repeated":
        monkeypatch.setattr(holder.agent.uptime, "mark_reported", lambda: None)

    async def clock():
        return world.nodes.cluster["node3"].node.core.wall_clock()

    for seconds in (4, 9):
        world.run(6)
        began = world.do(clock)
        for machine in world.machines.values():
            machine.cut()
        world.run(seconds)
        for machine in world.machines.values():
            machine.heal()
        gaps.append((began, began + seconds))
    world.can_write = True
    world.run(8)
    found = shown(world, monkeypatch)
    assert [(outage.code, outage.node) for outage in found] == [("suspended", "node1")] * 2
    for outage, (began, ended) in zip(found, gaps, strict=True):
        assert outage.earliest_ms / 1000 - SLACK_S <= began < outage.latest_ms / 1000
        assert outage.end_ms / 1000 == pytest.approx(ended, abs=SLACK_S)
        assert (outage.end_ms - outage.earliest_ms) / 1000 >= ended - began
        assert "could not renew its lease in time, but kept the lock" in outage.in_words(None)


@pytest.mark.parametrize("seed", seeds(4))
def test_an_outage_begins_with_its_fault_and_no_standby_is_blamed(three, monkeypatch, seed):
    chance = random.Random(seed)
    check = CHECK._replace(standby=seed % 2 == 0, failures=chance.randint(2, 5))
    world = three(Margins(chance.choice((8, 15))), check)
    harmed = set()

    async def clock():
        return world.nodes.cluster["node3"].node.core.wall_clock()

    for fault in chance.sample(["error", "hang", "power_off", "cut"], 4):
        if world.running() != ["node1"]:
            move_request(world, "node1")
        world.run(chance.uniform(15, 20))
        holder, began = world["node1"], world.do(clock)
        assert world.running() == ["node1"]
        if is_silent := fault in {"power_off", "cut"}:
            getattr(holder, fault)()
        else:
            holder.check_status = 1 if fault == "error" else None
            harmed.add(holder.name)
        world.run(25)
        outage = shown(world, monkeypatch)[-1]
        assert (outage.previous, [outage.node]) == ("node1", world.running())
        assert outage.code == (outages.SILENT if is_silent else outages.CHECK)
        assert (outage.earliest_ms is None) == is_silent
        assert outage.start_ms / 1000 == pytest.approx(began, abs=SLACK_S)
        assert moves.has_expired(moves.lock_changes(None, UNIT), "node1", 0) == is_silent
        failed, unclear = failures.failures(None, UNIT, 0)
        assert (set(failed), unclear) == (harmed, set())
        holder.check_status = 0
        holder.heal()
        holder.elect()
        world.run(15)
        if fault != "power_off":
            later = shown(world, monkeypatch)[-1]
            assert later.code == outage.code
            assert began - 4 <= later.earliest_ms / 1000 <= began + 0.1


def test_both_commands_show_an_outage_on_one_host_and_an_ongoing_one(daemon, raftctl):
    states = ("runs", "has failed (signal)", "waits", "runs", "is held, and stopped")
    serve(daemon, FIRST, *((f"{LOCK}/1", "a", each) for each in states))
    listed = [json.loads(line) for line in raftctl("events", "-o", "json").text.splitlines()]
    past, ongoing = (each["outage"] for each in listed if each["kind"] == "outage")
    times = {"latest_ms": 3000, "start_ms": 3000, "end_ms": 5000, "duration_ms": 2000}
    assert past.pop("stopped_by") is None
    assert past == {"previous": "a", "node": "a", "code": None, "earliest_ms": None, **times}
    assert (ongoing["start_ms"], ongoing["end_ms"]) == (6000, None)
    recent = raftctl("events", "--since", "1h", columns=200).text
    assert (
        "web.service was down from an unknown time before 1970-01-01T00:00:06Z (ongoing), for"
        in recent
    )
    assert len(recent.splitlines()) == 1
    explained = raftctl("explain", "web", columns=200).text
    assert "from an unknown time until 1970-01-01T00:00:05Z, for at least 2.0 s" in explained
    assert "(ongoing)" in explained


def test_an_outage_is_not_called_ongoing_by_a_node_without_a_quorum(daemon, raftctl):
    serve(daemon, FIRST, (f"{LOCK}/1", "a", "runs"), (f"{LOCK}/1", "a", "waits"))
    daemon.answers["GetStatus"]["status"]["writable"] = False
    text = raftctl("events", "--since", "1h", columns=200).text
    assert "(this node may have missed the end), for an unknown time" in text


@pytest.mark.parametrize(
    ("end_ms", "length"),
    [(1210, "1.2 s to 1.3 s"), (12_000, "12 s"), (86_400_001, "1 d to 1 d 1 h")],
)
def test_an_upper_bound_is_rounded_up(end_ms, length):
    assert Outage("a", 0, 0, 0, end_ms).length(None) == length


DELAYS = ("site", "quorum", "disks", "partition", "frozen agent", "node stop", "node crash")


def delay_records(world, how, seconds):
    """Begin a fault that keeps the holder from noticing or recording what happens to its set."""
    holder = world[world.running()[0]]
    if how == "site":
        for machine in world.machines.values():
            machine.power_off()
            world.nodes.restart(machine.name, seconds, is_planned=False)
    elif how == "quorum":
        for name in sorted(set(world.machines) - {holder.name}):
            world.nodes.restart(name, seconds, is_planned=False)
    elif how == "disks":
        world.nodes.freeze_disks(are_frozen=True)
    elif how == "partition":
        holder.cut()
    elif how == "frozen agent":
        holder.watchdog_at = float("inf")  # systemd is frozen too
        holder.process.frozen_until = world.now + seconds
        holder.end("signal")
    else:
        world.nodes.restart(holder.name, seconds, is_planned=how == "node stop")


@pytest.mark.parametrize("seed", seeds(4))
def test_all_bounds_hold_if_stops_and_starts_are_recorded_late(three, monkeypatch, seed):
    chance = random.Random(seed)
    world = three()
    truth = Truth(world, serves_when_cut=True)
    for how in chance.sample(DELAYS, len(DELAYS)):
        holder = world[world.running()[0]]
        holder.start_s = chance.uniform(1.5, 4)
        seconds = chance.choice((6, 12, 40))
        service_fault = chance.choice(("none", "crash", "restart"))
        if service_fault == "restart":
            holder.end("success")
            holder.start()
            world.run(1.2)
        delay_records(world, how, seconds)
        if service_fault == "crash":
            holder.end("signal")
        world.run(seconds)
        world.nodes.freeze_disks(are_frozen=False)
        for machine in world.machines.values():
            machine.heal()
            machine.elect()
        world.run(60)

    listed = shown(world, monkeypatch)
    assert any(outage.earliest_ms for outage in listed)
    for outage in listed:
        latest = outage.latest_ms / 1000
        end = outage.end_ms / 1000
        gaps = [gap for gap in truth.gaps if gap[0] <= end and gap[1] >= latest]
        down_s = sum(gap[1] - gap[0] for gap in gaps)
        brief_runs_s = STEADY_S * (len(gaps) - 1)
        assert end - latest <= down_s + brief_runs_s + SLACK_S, (outage, gaps)
        if outage.earliest_ms is not None:
            assert end - outage.earliest_ms / 1000 >= down_s - SLACK_S, (outage, gaps)


@pytest.mark.long
def test_a_revoked_lease_is_not_shown_as_an_expiry(three, monkeypatch):
    world = three()
    world.most = 2  # a revocation does not wait for the holder
    world.run(30)
    world.lease("revoke", world.queue()[0].lease)
    world.run(10)
    (outage,) = shown(world, monkeypatch)
    assert outage.code is None
    assert outage.end_ms - outage.start_ms < 2000
    move = moves.moves(None, UNIT)[-1]
    assert moves.cause_of(move, moves.lock_changes(None, UNIT), [outage]) != moves.SILENT


@pytest.mark.long
def test_a_handover_is_not_shown_as_an_expiry(three, monkeypatch):
    world = three()
    world.run(20)
    truth = Truth(world)
    world["node1"].block_calls()
    world.run(10)  # until then, the node may still forward writes to its last leader
    world["node1"].end("signal")
    world.run(20)
    (outage,) = shown(world, monkeypatch)
    assert (outage.node, outage.code) == ("node2", None)
    assert (outage.earliest_ms or 0) / 1000 <= truth.gaps[0][0]
    assert truth.gaps[0][0] <= outage.start_ms / 1000 <= truth.gaps[0][1]


@pytest.mark.long
def test_a_stop_is_dated_if_the_set_starts_again_before_the_next_report(three, monkeypatch):
    world = three()
    world.run(10)
    truth = Truth(world, serves_when_cut=True)
    for name in ("node2", "node3"):
        world[name].stop_elect()
    world["node1"].start_s = 0.05
    world.run(2)
    world["node1"].cut()
    world.run(30)
    world["node1"].heal()
    world.run(15)
    (outage,) = shown(world, monkeypatch)
    ((start, end),) = truth.gaps
    assert outage.earliest_ms is not None
    assert outage.earliest_ms / 1000 <= start
    assert outage.latest_ms / 1000 == pytest.approx(start, abs=SLACK_S)
    assert outage.end_ms / 1000 == pytest.approx(end, abs=SLACK_S)
