"""`World`: hosts that elect one of them to run a unit, in virtual time.

Each process of `raftctl elect` has a thread, but only one thread runs at a time. If it waits, the
next one goes on, and if all wait, the time jumps to the next event. So each run is the same. It
fails as soon as the unit runs on two hosts.
"""

from __future__ import annotations

import threading
from collections.abc import Callable

from raftctl.elect.agent import Agent
from raftctl.elect.election import Election
from raftctl.elect.settings import Settings
from tests.raftctl.elections_host import ADDRESS, FakeFiles, FakeHost
from tests.raftctl.elections_store import FakeQueue, Lease, Store

UNIT = "app.service"


class Killed(BaseException):
    """Ends the thread of a process that was killed."""


class Process:
    def __init__(self, world: World, main: Callable[[], None]) -> None:
        self.wakes_at = 0.0
        self.is_ready: Callable[[], bool] = lambda: False
        self.is_killed = self.has_ended = False
        self.error: BaseException | None = None
        self._turn = threading.Semaphore(0)
        self._world = world
        self._thread = threading.Thread(target=self._run, args=(main,), daemon=True)
        self._thread.start()

    def _run(self, main: Callable[[], None]) -> None:
        self._turn.acquire()
        try:
            main()
        except Killed:
            pass
        except BaseException as error:
            self.error = error
        self.has_ended = True
        self._world.turn.release()

    def go_on(self) -> None:
        """Run it until it waits again."""
        self._turn.release()
        self._world.turn.acquire()
        if self.error is not None:
            raise self.error

    def sleep(self, seconds: float, is_ready: Callable[[], bool] = lambda: False) -> None:
        self.wakes_at, self.is_ready = self._world.now + seconds + 1e-9, is_ready
        self._world.turn.release()
        self._turn.acquire()
        if self.is_killed:
            raise Killed


class World:
    """The cluster, and the clock."""

    def __init__(self, *names: str) -> None:
        self.now = 1000.0
        self.turn = threading.Semaphore(0)
        self.store = Store(self)
        self.most = 1
        """On so many hosts the unit may run."""
        self.can_write = True
        self.drained: set[str] = set()
        self.machines = {name: Machine(self, name) for name in names}
        self._events: list[tuple[float, int, Callable[[], None]]] = []
        self._number = 0

    def __getitem__(self, name: str) -> Machine:
        return self.machines[name]

    def at(self, time: float, do: Callable[[], None]) -> None:
        self._events.append((time, self.number(), do))

    def number(self) -> int:
        self._number += 1
        return self._number

    def run(self, seconds: float) -> None:
        """Let so much time pass."""
        end = self.now + seconds
        while True:
            processes = [each.process for each in self.machines.values()]
            alive = [each for each in processes if each is not None and not each.has_ended]
            ready = next(
                (each for each in alive if each.is_ready() or each.wakes_at <= self.now), None
            )
            if ready is not None:
                ready.go_on()
                self.check()
                continue
            due = min(self._events, default=None)
            times = [each.wakes_at for each in alive] + ([due[0]] if due else [])
            following = min(times, default=float("inf"))
            if following > end:
                self.now = end
                return
            self.now = max(self.now, following)
            if due is not None and due[0] <= self.now:
                self._events.remove(due)
                due[2]()
                self.check()

    def check(self) -> None:
        assert len(self.running()) <= self.most, f"at {self.now:.1f} s it runs on {self.running()}"

    def running(self) -> list[str]:
        machines = self.machines.values()
        return [each.name for each in machines if each.has_processes or each.has_address]

    @property
    def leases(self) -> list[Lease]:
        """Those in the queue for the lock."""
        return [self.store.leases[each.lease] for each in self.store.queue(UNIT)]

    def states(self) -> dict[str, str]:
        return {self.store.leases[each.lease].node: each.text for each in self.store.queue(UNIT)}


class Machine:
    """A host: its systemd, its unit, and its connection to the cluster."""

    def __init__(self, world: World, name: str) -> None:
        self.world = world
        self.name = name
        self.process: Process | None = None
        self.elected = UNIT
        self.settings = Settings()
        self.files = FakeFiles(self)
        self.file_state = "disabled"
        self.check_status: int | None = 0
        """None: the check hangs."""
        self.has_leftovers = self.disk_hangs = False
        self.said: list[str] = []
        self.host: FakeHost | None = None
        self.is_cut = False
        self.state = "inactive"
        self.needs_address = self.has_address = False
        self.result = "success"
        self.starts = 0
        self.start_s = 0.1
        self.stop_s = 0.1
        self.lives_s = float("inf")
        """The unit fails so long after each start."""
        self.systemd_hangs = False
        self.can_fork = True
        """False: no process can be started, so there is no systemctl."""
        self._must_stop = False

    @property
    def has_processes(self) -> bool:
        return self.is_started or self.has_leftovers

    @property
    def is_started(self) -> bool:
        return self.state not in {"inactive", "failed"}

    # ---- raftctl elect

    def elect(self) -> None:
        if self.process is None or self.process.has_ended:
            self.process = Process(self.world, self._election().run)

    def finish(self) -> None:
        """What systemd calls if raftctl was killed after `stop_elect`."""
        self.process = Process(self.world, self._election().finish)

    def _election(self) -> Election:
        self.host = FakeHost(self)
        self.watchdog_at = float("inf")
        return Election(Agent(self.settings, FakeQueue(self), self.host, self.files))

    def stop_elect(self) -> None:
        """SIGTERM."""
        assert self.host is not None
        self.host.must_end = True

    def kill_elect(self, *, restart: bool = True) -> None:
        """SIGKILL. Nobody keeps its lease alive any more, but the unit goes on."""
        assert self.process is not None
        if not self.process.has_ended:
            self.process.is_killed = True
            self.process.go_on()
        self._leave()
        if restart:
            self.world.at(self.world.now + 0.3, self.elect)

    def _leave(self) -> None:
        for lease in self.world.store.leases.values():
            if lease.node == self.name:
                self.world.store.freeze(lease)

    def cut(self) -> None:
        if not self.is_cut:
            self.last_seen = dict(self.world.store.items)
        self.is_cut = True
        self._leave()

    def heal(self) -> None:
        self.is_cut = False

    def power_off(self) -> None:
        self.kill_elect(restart=False)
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
                    self.state = "active"

            def fails() -> None:
                if self.is_started and self.starts == run:
                    self.end("exit-code")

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

    def end(self, result: str) -> None:
        if self.is_started:
            self.state, self.result = "inactive" if result == "success" else "failed", result
