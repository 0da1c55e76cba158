"""`MemoryWorld`: a host of elections.py with a store in memory instead of real nodes.

Only node1 has a real agent. The other hosts are keys in the queue, so a test takes some
milliseconds. It can check the order of the agent's actions, and interfere before any of them.
"""

from __future__ import annotations

import heapq
import itertools

import pytest

from raftd.client.blocking import run
from raftd.ha.agent.states import State
from raftd.ha.local.settings import Settings
from raftd.ha.local.stopper import Stopper
from raftd.state_machine.kv import queries
from raftd.workloads import agents, keys, set_records
from raftd.workloads.status import QueueStatus
from tests.raftd.ha.agent import elections, elections_disks, elections_host
from tests.raftd.ha.agent.elections import BOOTED, UNIT, World
from tests.raftd.ha.agent.elections_memory_nodes import MemoryNodes, MemorySockets
from tests.raftd.ha.agent.steps import USUAL
from tests.support import canned


@pytest.fixture
def new_host(make_world, monkeypatch):
    monkeypatch.setattr(elections, "World", MemoryWorld)

    def new_host(margins=USUAL, check=None, *, unit=UNIT, disk=False, notify="", **attributes):
        """Return node1 before its agent has started. `attributes` are those of the machine."""
        if disk:
            monkeypatch.setattr(elections, "Machine", elections_disks.DiskMachine)
            monkeypatch.setattr(elections, "FakeHost", elections_disks.DiskHost)
            monkeypatch.setattr(elections, "FakeFiles", elections_disks.DiskFiles)
        host = make_world("node1", unit=unit)["node1"]
        _record_actions(host, monkeypatch)
        host.settings = Settings(margins, check, notify=notify)
        host.needs_address = unit != UNIT
        for name, value in attributes.items():
            assert hasattr(host, name)
            setattr(host, name, value)
        if margins.fences:
            host.watchdog.start()
        return host

    return new_host


@pytest.fixture
def new_holder(new_host):
    def new_holder(*arguments, **options):
        """Return node1, which runs the set. node2 is next in the queue."""
        host = new_host(*arguments, **options)
        host.elect()
        host.world.run_until(lambda: is_in(host, State.RUNNING))
        host.world.nodes.enqueue("node2")
        host.world.run(0.1)
        host.world.actions.clear()
        return host

    return new_holder


@pytest.fixture
def new_standby(new_host):
    def new_standby(*arguments, **options):
        """Return node1, which waits behind node2."""
        host = new_host(*arguments, **options)
        host.world.nodes.enqueue("node2", QueueStatus.RUNS)
        host.elect()
        host.world.run_until(lambda: is_in(host, State.WAITING))
        host.world.run(0.1)
        return host

    return new_standby


def is_in(host, state):
    return host.agent is not None and host.agent.state is state


def _record_actions(host, monkeypatch):
    """Add the agent's actions on its host to `MemoryWorld.actions`."""
    world = host.world
    files = host.files
    fake_host = elections.FakeHost

    def observe(owner, name, describe):
        original = getattr(owner, name)

        def observed(*arguments, **options):
            if action := describe(*arguments, **options):
                world.note(action)
            return original(*arguments, **options)

        monkeypatch.setattr(owner, name, observed)

    def describe_guard(_lease, *, permits):
        return permits != files.permits() and ("open guard" if permits else "close guard")

    def describe_fence(until):
        is_armed = until is not None
        return is_armed != files.is_fenced() and ("arm fence" if is_armed else "remove fence")

    def fork(*arguments, original=fake_host.fork):
        probe = original(*arguments)
        world.probes.append(probe)
        observe(probe, "close", lambda: world.probes.remove(probe))
        return probe

    observe(host, "ask", lambda *words: " ".join(["systemctl", *words]))
    observe(host, "end", lambda _: host.is_started and "unit ends")
    observe(files, "save_lease", describe_guard)
    observe(files, "save_fence", describe_fence)
    observe(Stopper, "prepare_stop", lambda _: "choose spared commands")
    observe(fake_host, "kill", lambda *_: "kill")
    observe(fake_host, "raise_priority", lambda _: "raise priority")
    observe(fake_host, "fork_hook", lambda _, work: f"notify {work.keywords['RAFTD_EVENT']}")
    monkeypatch.setattr(fake_host, "fork", fork)
    monkeypatch.setattr(fake_host, "users_of", lambda *_: ["bash"])
    monkeypatch.setattr(elections_host, "FakeTurns", lambda: world.turns)


class Turns:
    def __init__(self):
        self.taken = set()
        self.of_others = set()
        """The turns that other agents of the host have."""

    def take(self, kind):
        if kind not in self.of_others:
            self.taken.add(kind)
        return self.has(kind)

    def has(self, kind):
        return kind in self.taken

    def release(self, kind):
        self.taken.discard(kind)


class MemoryWorld(World):
    def __init__(self, _directory, names, _election_s, unit):
        self.unit = unit
        self.least = 0
        self.most = 1
        self.storage = None
        """As in `DiskWorld`."""
        self.actions = []
        """What the agent has done, such as "systemctl stop" or "Get raftd/moves/app.service"."""
        self.turns = Turns()
        self.probes = []
        """The child processes that the agent has neither collected nor killed."""
        self.processes = []
        self._interferences = []
        self._now = BOOTED
        self._events = []
        self._numbers = itertools.count()
        self.nodes = MemoryNodes(self)
        self.machines = {name: elections.Machine(self, name) for name in names}
        for machine in self.machines.values():
            machine.sockets = MemorySockets(machine)

    @property
    def now(self):
        return self._now

    def run(self, seconds):
        self._run(self._now + seconds, bool)

    def run_until(self, is_done, limit_s=2.0):
        """Run until the condition is true, and return how long that took."""
        began = self._now
        self._run(began + limit_s, is_done)
        assert is_done(), f"not within {limit_s} s"
        return self._now - began

    def _run(self, end, is_done):
        steps_at_one_time = 0
        while not is_done():
            self.check()
            steps_at_one_time += 1
            assert steps_at_one_time < 2000, "the agent never sleeps"
            alive = [process for process in self.processes if not process.has_ended]
            ready = [each for each in alive if each.wakes_at <= self._now or each.is_ready()]
            if ready:
                ready[0].go_on()
            elif self._events and self._events[0][0] <= self._now:
                heapq.heappop(self._events)[2]()
            elif self._now >= end:
                return
            else:
                times = [end, *(process.wakes_at for process in alive)]
                times += [event[0] for event in self._events[:1]]
                if min(times) > self._now + 1e-6:
                    steps_at_one_time = 0
                self._now = min(times)

    def note(self, action):
        """Record what the agent is about to do."""
        self.actions.append(action)
        for text, interfere in list(self._interferences):
            if text in action:
                self._interferences.remove((text, interfere))
                interfere()

    def before(self, text, interfere):
        """Call `interfere` once, just before the next action that contains the text."""
        self._interferences.append((text, interfere))

    def has_done(self, text):
        return any(text in action for action in self.actions)

    def assert_order(self, *texts):
        """Assert that the first actions with these texts have happened in this order."""
        first = {}
        for action in self.actions:
            first |= dict.fromkeys(text for text in texts if text in action)
        assert tuple(first) == texts, self.actions

    def do(self, job):
        return run(job())

    def close(self):
        for process in self.processes:
            process.kill()

    def reports(self):
        """Return all reports that the agent has written."""
        history = queries.History(keys.AGENTS.encode(), prefix=True)
        events = self.nodes.store._query(history).events
        return [agents.decode(event.value) for event in events if event.value]

    def record(self):
        return set_records.load(self.unit, self.nodes.store.item, canned.CLUSTER_ID)

    def edit_record(self, edit):
        elections_disks.DiskWorld.edit_record(self, edit)
