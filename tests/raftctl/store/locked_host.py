"""`Host`: runs the real `run_locked` with fake processes, signals and threads, in virtual time."""

import fcntl
import math
import signal
from contextlib import suppress
from dataclasses import dataclass, field
from types import SimpleNamespace

from raftctl.commands.store import lock_child, lock_descendants
from raftd.errors import LeaseLost
from raftd.ha.base.failure import Failure
from tests.raftd.ha.agent.elections import Process as Thread

INIT, RAFTCTL, COMMAND = 1, 10, 11
FILE, PROBE = 3, 4
PATH = "/run/raftd/sessions/8"
LOCKED = "pos:\t0\nlock:\t1: FLOCK  ADVISORY  WRITE 10 00:19:7 0 EOF\n"
LONGEST_S = 60


@dataclass
class Process:
    parent: int
    exits_at: float = math.inf
    obeys_sigterm: bool = True
    path: str = PATH
    """The one file that it has open."""
    has_lock: bool = True
    """Whether it has that file locked."""
    hangs: bool = False
    """Whether a look at its files never returns."""
    is_alive: bool = True
    signals: dict = field(default_factory=dict)
    """When it first received each signal."""


class Lock:
    token = 9

    def __init__(self, host):
        self._host = host
        self.expires_at = self.lost_at = math.inf
        self.error = LeaseLost(8, "it was broken")

    @property
    def until(self):
        return min(self._host.now + 15, self.expires_at)

    async def check(self):
        if self._host.now >= self.lost_at:
            raise self.error

    async def wait(self, seconds):
        self._host.sleep(min(seconds, max(0, self.lost_at - self._host.now)))
        await self.check()


class Host:
    def __init__(self, monkeypatch):
        self.now = 0.0
        self.processes = []
        """The threads of raftctl."""
        self.lock = Lock(self)
        self.by_pid = {RAFTCTL: Process(INIT)}
        """The processes, including zombies."""
        self.command = Process(RAFTCTL)
        self.children = {}
        """The processes that appear when the command has started."""
        self.start_s = 0.0
        self.start_failure = None
        self.has_started = self.has_locked_memory = False
        self.has_spare_threads = True
        self.thread_errors = []
        self.ended_at = None
        self.is_subreaper = self._is_inheritable = False
        self.on_sigchld = None
        self._calls = 0
        self._patch(monkeypatch)

    def _patch(self, monkeypatch):
        fake_os = SimpleNamespace(
            getpid=lambda: RAFTCTL,
            set_inheritable=lambda _file, value: setattr(self, "_is_inheritable", value),
            close=lambda _file: setattr(self.by_pid[RAFTCTL], "has_lock", False),
            readlink=self._readlink,
            kill=self._kill,
            waitpid=self._waitpid,
            WNOHANG=1,
        )
        fakes = {
            lock_child: {
                "os": fake_os,
                "fcntl": SimpleNamespace(**vars(fcntl) | {"flock": self._flock}),
                "time": SimpleNamespace(monotonic=self._clock, sleep=self.sleep),
                "threading": SimpleNamespace(Event=lambda: Event(self), Thread=self._thread),
                "_thread": SimpleNamespace(start_new_thread=self._start_spare_thread),
                "boot_time": self._clock,
                "lock_memory": lambda: setattr(self, "has_locked_memory", True),
                "names_in": self._names_in,
                "text_of": lambda path: LOCKED if self._owner(path).has_lock else "pos:\t0\n",
                "is_starting": lambda _channel: not self.has_started,
                "run": self._run_command,
            },
            lock_descendants: {
                "os": fake_os,
                "signal": SimpleNamespace(signal=self._set_handler, SIGCHLD=signal.SIGCHLD),
                "children_of": self._children_of,
                "with_descendants": self._with_descendants,
                "set_subreaper": lambda is_enabled: setattr(self, "is_subreaper", is_enabled),
            },
        }
        for module, values in fakes.items():
            for name, value in values.items():
                monkeypatch.setattr(module, name, value)

    def run(self):
        """Return the status or the Failure of `run_locked`, two seconds after it has ended."""
        results = []

        def main():
            try:
                results.append(lock_child.run_locked(self.lock, (FILE, PROBE), ["job"]))
            except Failure as failure:
                results.append(failure)
            self.ended_at = self.now

        Thread(self, main)
        try:
            while self.ended_at is None or self.now < self.ended_at + 2:
                assert self.now < LONGEST_S, "raftctl hangs"
                self._step()
            self.threads_left = sum(not thread.has_ended for thread in self.processes)
        finally:
            for thread in [*self.processes]:
                thread.kill()
        return results[0]

    def _step(self):
        """End one process, or run one thread, or let time pass."""
        self._calls = 0
        alive = {pid: process for pid, process in self.by_pid.items() if process.is_alive}
        for pid, process in alive.items():
            if process.exits_at <= self.now:
                self._exit(pid)
                return
        threads = [thread for thread in self.processes if not thread.has_ended]
        for thread in threads:
            if thread.wakes_at <= self.now or thread.is_ready():
                thread.go_on()
                return
        exits = [process.exits_at for process in alive.values()]
        self.now = min([self.now + 1, *exits, *(thread.wakes_at for thread in threads)])

    # ---- threads

    def sleep(self, seconds, is_ready=bool):
        (current,) = (thread for thread in self.processes if thread.is_current)
        current.sleep(seconds, is_ready)

    def _count_call(self):
        """Fail a loop without a pause, in which virtual time would never advance."""
        self._calls += 1
        assert self._calls < 1000, "raftctl does not pause"

    def _clock(self):
        self._count_call()
        return self.now

    def _thread(self, target, args, daemon):
        assert daemon, "raftctl must be able to exit after an interrupt"

        def main():
            try:
                target(*args)
            except OSError as error:
                self.thread_errors.append(error)

        return SimpleNamespace(start=lambda: Thread(self, main))

    def _start_spare_thread(self, target, _args):
        if not self.has_spare_threads:
            raise RuntimeError("can't start new thread")
        Thread(self, target)

    # ---- processes

    def _run_command(self, _command, environment, forked, reap):
        assert environment == {"RAFTD_LOCK_TOKEN": "9"}
        self.by_pid[COMMAND] = self.command
        self.command.has_lock &= self._is_inheritable
        forked(COMMAND, None)
        self.sleep(self.start_s, lambda: not self.command.is_alive)
        if self.start_failure:
            raise self.start_failure
        if self.command.is_alive:
            self.has_started = True
            for child in self.children.values():
                child.has_lock &= self._is_inheritable
            self.by_pid |= self.children
        before = self._set_handler(signal.SIGCHLD, reap)
        self.sleep(math.inf, lambda: not self.command.is_alive)
        self._set_handler(signal.SIGCHLD, before)
        return 7

    def _exit(self, pid):
        process = self.by_pid[pid]
        process.is_alive = process.has_lock = False
        for child in self._children_of(pid):
            self.by_pid[child].parent = RAFTCTL if self.is_subreaper else INIT
        if process.parent != RAFTCTL:
            del self.by_pid[pid]
        elif self.on_sigchld:
            self.on_sigchld()

    def _kill(self, pid, number):
        assert pid > 0, "the signal would reach a whole process group"
        if pid not in self.by_pid:
            raise ProcessLookupError
        process = self.by_pid[pid]
        if process.is_alive:
            process.signals.setdefault(number, round(self.now, 3))
            if number == signal.SIGKILL or process.obeys_sigterm:
                process.exits_at = self.now

    def _waitpid(self, pid, _options):
        if not self.by_pid[pid].is_alive:
            del self.by_pid[pid]

    def _set_handler(self, _number, handler):
        before, self.on_sigchld = self.on_sigchld, handler
        return before

    def _children_of(self, parent):
        self._count_call()
        return {pid for pid, process in self.by_pid.items() if process.parent == parent}

    def _with_descendants(self, pids):
        return pids.union(*(self._with_descendants(self._children_of(pid)) for pid in pids))

    # ---- files

    def _flock(self, _probe, operation):
        def is_free():
            processes = self.by_pid.values()
            return not any(each.has_lock and each.path.startswith(PATH) for each in processes)

        if operation & fcntl.LOCK_NB and not is_free():
            raise BlockingIOError
        self.sleep(math.inf, is_free)

    def _names_in(self, directory):
        return ["self", *map(str, self.by_pid)] if directory == "/proc" else ["0", str(FILE)]

    def _owner(self, path):
        """Return the process that a path in /proc refers to. Raises FileNotFoundError."""
        name = path.split("/")[2]
        with suppress(KeyError):
            return self.by_pid[RAFTCTL if name == "self" else int(name)]
        raise FileNotFoundError

    def _readlink(self, path):
        if self._owner(path).hangs:
            self.sleep(math.inf)
        if not path.endswith(f"/{FILE}"):
            raise FileNotFoundError
        return self._owner(path).path


class Event:
    def __init__(self, host):
        self._host = host
        self._is_set = False

    def set(self):
        self._is_set = True

    def is_set(self):
        return self._is_set

    def wait(self, seconds):
        self._host.sleep(seconds, self.is_set)
        return self._is_set
