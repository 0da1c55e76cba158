"""`World`: hosts that elect one of them to run a unit, with three real nodes, in virtual time.

The nodes share one event loop. Each process of `raftctl elect` has a thread, but only one thread
runs at a time. If it waits, the next one goes on, and if all wait, the time jumps to the next
event. A run fails as soon as the unit runs on two hosts.
"""

from __future__ import annotations

import heapq
import itertools
import json
import os
import threading
from collections.abc import Callable
from functools import partial
from types import SimpleNamespace

import pytest
import trio
import trio.testing

from raftd.client import deadline, leases, locks
from raftd.ha.address.deadline import LEAD_TICKS
from raftd.ha.agent import eligibility
from raftd.ha.agent.agent import Agent
from raftd.ha.agent.election import Election
from raftd.ha.agent.queue import Queue
from raftd.ha.agent.states import State
from raftd.ha.local import crashes
from raftd.ha.local.settings import Settings
from raftd.workloads.keys import DRAINED
from tests.raftd.ha.agent.elections_host import ADDRESS, UNIT, FakeFiles, FakeHost
from tests.raftd.ha.agent.elections_nodes import NODES, Nodes, Sockets
from tests.raftd.ha.agent.elections_watchdog import Watchdog

BOOTED = 1000.0


class Killed(BaseException):
    """Ends the thread of a process that was killed."""


class Thread:
    """Runs `main` only during `go_on`, each time until it calls `pause`."""

    def __init__(self, main: Callable[[], None]) -> None:
        self.has_ended = False
        self._error: BaseException | None = None
        self._goes, self._pauses = threading.Lock(), threading.Lock()
        self._goes.acquire()
        self._pauses.acquire()
        self._thread = threading.Thread(target=self._run, args=(main,), daemon=True)
        self._thread.start()

    @property
    def is_current(self) -> bool:
        return threading.current_thread() is self._thread

    def _run(self, main: Callable[[], None]) -> None:
        self._goes.acquire()
        try:
            main()
        except Killed:
            pass
        except BaseException as error:
            self._error = error
        self.has_ended = True
        self._pauses.release()

    def go_on(self) -> None:
        self._goes.release()
        self._pauses.acquire()
        if self._error is not None:
            raise self._error

    def pause(self) -> None:
        self._pauses.release()
        self._goes.acquire()


class Process(Thread):
    def __init__(self, world: World, main: Callable[[], None]) -> None:
        super().__init__(lambda: None if self._is_killed else main())
        self.wakes_at = self.frozen_until = 0.0
        self.is_ready: Callable[[], bool] = bool
        self._is_killed = False
        self._world = world
        world.processes = [*(each for each in world.processes if not each.has_ended), self]

    def sleep(self, seconds: float, is_ready: Callable[[], bool] = bool) -> None:
        if not self._is_killed:
            self.wakes_at, self.is_ready = self._world.now + seconds + 1e-9, is_ready
            self.pause()
        if self._world.now < self.frozen_until and not self._is_killed:
            self.sleep(self.frozen_until - self._world.now)
        if self._is_killed:
            raise Killed

    def kill(self) -> None:
        if not self.has_ended:
            self._is_killed = True
            self.go_on()


@pytest.fixture
def make_world(tmp_path, monkeypatch):
    worlds = []
    # Only one thread runs at a time, and switching between threads is faster on one core.
    cores = sorted(os.sched_getaffinity(0))
    worker = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw"))
    os.sched_setaffinity(0, [cores[worker % len(cores)]])

    def make_world(*names, election_s=2.5, unit=UNIT):
        worlds.append(world := World(tmp_path, names, election_s, unit))
        clock = SimpleNamespace(monotonic=lambda: world.now)
        for module in (deadline, leases, locks):
            monkeypatch.setattr(module, "time", clock)
        monkeypatch.setattr(leases, "boot_time", clock.monotonic)
        return world

    yield make_world
    os.sched_setaffinity(0, cores)
    for each in worlds:
        each.close()


class World:
    """The machines, their nodes, and the clock. `election_s` is the longest election timeout."""

    def __init__(self, directory, names, election_s, unit) -> None:
        self.unit = unit
        self.least = 0
        self.most = 1
        """The unit must run on at least and on at most so many hosts."""
        self.can_write = True
        self.processes: list[Process] = []
        self.machines = {name: Machine(self, name) for name in names}
        self.nodes = Nodes(directory, election_s, lambda: self.now, self._wake_up)
        self._clock = trio.testing.MockClock(autojump_threshold=0)
        self._events: list[tuple[float, int, Callable[[], None]]] = []
        self._numbers = itertools.count()
        self._nap = trio.CancelScope()
        self._job = self._result = self._error = None
        self._loop = Thread(lambda: trio.run(self._serve, clock=self._clock))
        self._loop.go_on()

    def __getitem__(self, name: str) -> Machine:
        return self.machines[name]

    @property
    def now(self) -> float:
        return BOOTED + self._clock.current_time()

    def at(self, time: float, do: Callable[[], None]) -> None:
        heapq.heappush(self._events, (time, next(self._numbers), do))

    def run(self, seconds: float) -> None:
        """Let so much time pass."""
        self.do(partial(trio.sleep, seconds))

    def do(self, job):
        """Return the result of an async function. Meanwhile the world goes on."""
        self._job = job
        self._loop.go_on()
        if (error := self._error) is not None:
            self._error = None
            raise error
        return self._result

    def close(self) -> None:
        for each in self.processes:
            each.kill()
        self._job = None
        if not self._loop.has_ended:
            self._loop.go_on()

    async def _serve(self) -> None:
        async with self.nodes.running():
            self._loop.pause()
            while self._job is not None:
                try:
                    async with trio.open_nursery() as nursery:
                        nursery.start_soon(self._run_machines)
                        self._result = await self._job()
                        nursery.cancel_scope.cancel()
                except ExceptionGroup as group:
                    self._error = group.exceptions[0]
                self._loop.pause()

    async def _run_machines(self) -> None:
        while True:
            self.nodes.deliver()
            self.check()
            now = self.now + 1e-10
            alive = [each for each in self.processes if not each.has_ended]
            if ready := next((p for p in alive if p.wakes_at <= now or p.is_ready()), None):
                ready.go_on()
            elif self._events and self._events[0][0] <= now:
                heapq.heappop(self._events)[2]()
            else:
                times = [*(each.wakes_at for each in alive), *(e[0] for e in self._events[:1])]
                with trio.move_on_at(min(times, default=1e9) - BOOTED) as self._nap:
                    await trio.sleep_forever()

    def _wake_up(self) -> None:
        self._nap.cancel()

    def check(self) -> None:
        running = self.running()
        assert self.least <= len(running) <= self.most, f"at {self.now:.2f} s it runs on {running}"

    def running(self) -> list[str]:
        machines = self.machines.values()
        return [each.name for each in machines if each.has_processes or each.shows_address]

    # ---- what an administrator sees and does

    def queue(self):
        """The claims for the lock."""
        return self.do(partial(self.nodes.claims, self.unit))

    def states(self) -> dict[str, str]:
        return {each.node: each.process.decode() for each in self.queue()}

    def get(self, key: str) -> bytes | None:
        return self.do(partial(self.nodes.get, key))

    def put(self, key: str, value: str | None, lease: int = 0) -> None:
        """None deletes it. Raises CallFailed."""
        self.do(partial(self.nodes.put, key, value, lease))

    def lease(self, verb: str, *arguments):
        """Call a method of raftd.api.leases.leases.Leases. Raises CallFailed."""
        return self.do(partial(self.nodes.lease, verb, *arguments))

    def drain(self, *nodes: str) -> None:
        """These, and no others."""
        for each in reversed(NODES):
            self.put(f"{DRAINED}{each}", "" if each in nodes else None)


class Machine:
    """A host: its systemd, its unit, and its connection to the cluster."""

    def __init__(self, world: World, name: str) -> None:
        self.world = world
        self.name = name
        self.process: Process | None = None
        self.agent: Agent | None = None
        self.hung: set[str] = set()
        """Which of the FILE_SYSTEMS do not respond."""
        self.local_data = []
        self.is_filtered = False
        """The network drops the packets of the floating address while this machine has it."""
        self.keeps_address = self.hides_group = False
        """The kernel does not confirm a stop that systemd has reported."""
        self.elected = world.unit
        self.has_service = world.unit == UNIT
        self.settings = Settings()
        self.watchdog = Watchdog(self, partial(Process, world))
        self.files = FakeFiles(self)
        self.sockets = Sockets(self)
        self.load = "loaded"
        self.has_program = True
        self.delay: Callable[[], float] = float
        """How long the agent and the keeper stand still at their next step."""
        self.file_state = "disabled"
        self.check_status: int | None = 0
        """None: the check hangs."""
        self.warm_up_s = 0.0
        """The check fails for this long after each start."""
        self.preflight_status: int | None = 0
        """None: the preflight command hangs."""
        self.preflight_output = ""
        self.preflights = []
        """The runs of the preflight command that the agent has not killed or collected."""
        self.preflight_times: list[float] = []
        """When each run began."""
        self.notified: list[dict[str, str]] = []
        """The variables of each run of the notify command."""
        self.notify_status, self.notify_s = 0, 0.1
        self.active_at = 0.0
        self.has_leftovers = self.disk_hangs = False
        self.said: list[str] = []
        self.debug_log = None
        self.host: FakeHost | None = None
        self.state = "inactive"
        self.needs_address = self.has_address = False
        self.result = "success"
        self.starts = 0
        self.exec_s = 0.3
        """The time that a reloaded agent needs to start."""
        self.start_s = 0.1
        self.stop_s = 0.1
        self.lives_s = float("inf")
        """The unit fails so long after each start."""
        self.restarts = False
        """The unit has Restart=always."""
        self.journal: list[tuple[float, str]] = []
        self.has_link = True
        self.systemd_hangs = False
        self.can_fork = True
        """False: no process can be started, so there is no systemctl."""
        self._must_stop = False

    @property
    def has_processes(self) -> bool:
        return self.has_service and (self.is_started or self.has_leftovers)

    @property
    def shows_address(self) -> bool:
        """The address's process withdraws it at the published deadline. This is modelled only for
        sets without a service, so that the other tests depend on the agent alone."""
        if not self.has_address or self.has_service or self.files.hold():
            return self.has_address
        _, until, margins = self.files.load_lease()
        return until is None or self.world.now < until - LEAD_TICKS * margins.tick_s

    @property
    def is_started(self) -> bool:
        return self.state not in {"inactive", "failed"}

    # ---- raftctl elect

    def elect(self) -> None:
        if self.process is None or self.process.has_ended:
            self.process = Process(self.world, self._run)

    def _run(self) -> None:
        self._election().run()
        while self.agent.state is State.REPLACED:
            self.sockets.close()
            self.process.sleep(self.exec_s)
            assert self.world.now <= self.watchdog_at or self.delay is not float, "watchdog"
            carried, token = eligibility.encode(self.agent.eligibility), self.agent.tenure.token
            election = self._election(must_exit=self.host.must_exit)
            self.agent.eligibility, self.agent.tenure.token = eligibility.decode(carried), token
            election.run()

    def reload_elect(self) -> None:
        """SIGHUP."""
        if self.host is not None:
            self.host.must_reload = True

    def finish(self) -> None:
        """What systemd calls if raftctl was killed after `stop_elect`."""
        self.process = Process(self.world, lambda: self._election().finish())

    def _election(self, *, must_exit: bool = False) -> Election:
        self.agent, self.host = None, FakeHost(self)
        self.host.must_exit = must_exit
        self.watchdog_at = float("inf")
        queue = Queue(self.elected, None, self.name, self.sockets)
        self.agent = Agent(self.settings, queue, self.host, self.files)
        return Election(self.agent)

    def stop_elect(self) -> None:
        """SIGTERM."""
        assert self.host is not None
        self.host.must_exit = True

    def kill_elect(self, *, restart: bool = True) -> None:
        """SIGKILL. Nobody keeps its lease alive any more, but the unit goes on."""
        assert self.process is not None
        self.process.kill()
        self.sockets.close()
        self.preflights.clear()  # systemd kills the agent's control group
        if restart:
            self.world.at(self.world.now + 0.3, self.elect)

    @property
    def until(self) -> float:
        return self.files.load_lease().until

    def cut(self) -> None:
        self.world.nodes.cut(self.name, is_cut=True)

    def block_calls(self, callers=NODES) -> None:
        """Begin a one-way partition."""
        self.world.nodes.block_calls(self.name, callers)

    def heal(self) -> None:
        self.block_calls(())
        self.world.nodes.cut(self.name, is_cut=False)

    def power_off(self) -> None:
        self.kill_elect(restart=False)
        self.watchdog.power_off()
        self.cut()
        self.state, self.has_address, self.has_leftovers = "inactive", False, False
        self.files.reboot()

    # ---- systemd

    def hang(self, hangs: bool) -> None:
        """Afterwards, systemd stops the unit if it was asked to meanwhile."""
        self.systemd_hangs = hangs
        if not hangs and self._must_stop:
            self._must_stop = False
            self.stop()

    def ask(self, word: str, *names: str) -> None:
        if self.systemd_hangs:
            self._must_stop |= word == "stop"
        elif word == "start" and self.files.permits():
            assert not self.preflights, "the set starts beside its preflight command"
            self.start()
            self.has_address = self.needs_address
        elif word == "stop":
            self.stop()
            self.has_address &= self.is_started or ADDRESS not in names  # it stops last

    def start(self) -> None:
        if self.state in {"inactive", "failed"}:
            self.state, self.result = "activating", "success"
            self.has_address = self.needs_address
            self.starts += 1
            run = self.starts

            def started() -> None:
                if self.state == "activating" and self.starts == run:
                    self.state, self.active_at = "active", self.world.now
                    if not self.has_link:
                        self._lose_address()

            def fails() -> None:
                if self.is_started and self.starts == run:
                    self.exit("exit-code")

            self.world.at(self.world.now + self.start_s, started)
            if self.lives_s < float("inf"):
                self.world.at(self.world.now + self.lives_s, fails)

    def stop(self) -> None:
        if self.state in {"activating", "active"}:
            self.state = "deactivating"
            run = self.starts
            self.world.at(
                self.world.now + self.stop_s,
                lambda: self.end("success") if self.starts == run else None,
            )

    def exit(self, result: str) -> None:
        """The unit's process exits without having been asked to."""
        if not self.restarts or self.state not in {"active", "activating"}:
            self.end(result)
            return
        if result != "success":
            self.log(crashes.FAILED)
        self.log(crashes.RESTARTED)
        self.state = "inactive"
        self.start()

    def log(self, message: str) -> None:
        entry = {"MESSAGE_ID": message, "INVOCATION_ID": str(self.starts)}
        self.journal.append((self.world.now, json.dumps(entry)))

    def set_link(self, is_up: bool) -> None:
        self.has_link = is_up
        self.world.at(self.world.now + 5, lambda: None if self.has_link else self._lose_address())

    def _lose_address(self) -> None:
        if self.has_address:
            self.has_address = False
            self.end("exit-code")

    def end(self, result: str) -> None:
        if self.is_started:
            self.state, self.result = "inactive" if result == "success" else "failed", result
