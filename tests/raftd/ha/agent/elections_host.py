"""What an agent in elections.py sees of its host: systemctl, probes, control groups and files."""

from __future__ import annotations

from pathlib import Path

from raftd.ha.base.background import Background
from raftd.ha.base.strict_files import Unreadable
from raftd.ha.local.command import Command
from raftd.ha.local.contained import ContainedCommand
from raftd.ha.local.crashes import JournalQuery
from raftd.ha.local.files import Files
from raftd.ha.local.host import Host

ADDRESS = "raftd-address@192.0.2.10-24.service"
"""If the unit needs it, systemd starts both."""
UNIT = "app.service"
TARGET = "app.target"
"""If this is elected, it has the address, and UNIT as a part unless the machine has no service."""
SHOW_S = 0.02
FILE_SYSTEMS = ("etc", "programs", "proc")


def dawdle(machine, process=None):
    if seconds := machine.delay():
        (process or machine.process).sleep(seconds)


class FakeCommand(Command):
    def __init__(self, machine, words):
        self._machine = machine
        self._verb = words[0]
        self._names = [each for each in words[1:] if not each.startswith("-")]
        self._ends_at = machine.world.now + SHOW_S
        self._has_begun = machine.can_fork
        if self._has_begun:
            machine.world.at(self._ends_at, lambda: None)
            machine.ask(self._verb, *self._names)

    def has_exited(self):
        machine = self._machine
        if not self._has_begun:
            return True
        busy = {"start": "activating", "stop": "deactivating"}.get(self._verb)
        is_busy = machine.systemd_hangs or machine.state == busy
        return not is_busy and machine.world.now >= self._ends_at

    def close(self):
        machine = self._machine
        if self._verb == "list-units" and self._has_begun:
            return f"{machine.elected} loaded {machine.state}\n{ADDRESS} {machine.has_address}"
        return "\n\n".join(map(self._show, self._names if self._has_begun else ()))

    def _show(self, name):
        machine = self._machine
        common = f"Id={name}\nControlGroup={name}\n"
        if name == ADDRESS:
            state = "active" if machine.has_address else "inactive"
            return f"{common}LoadState=loaded\nActiveState={state}"
        wanted = [ADDRESS] * machine.needs_address + [UNIT] * (
            name == TARGET and machine.has_service
        )
        return (
            "ExecStart={ path=/usr/bin/app ; argv[]=app ; ignore_errors=no ; pid=0 }\n"
            f"{common}LoadState={machine.load}\nActiveState={machine.state}\nResult={machine.result}\n"
            f"ActiveEnterTimestamp={machine.starts}\nUnitFileState={machine.file_state}\n"
            f"ActiveEnterTimestampMonotonic={int(machine.active_at * 1e6)}\n"
            f"Job={'1' if machine.state == 'activating' else ''}\n"
            f"Wants={' '.join(wanted)}\nPartOf={'' if name == machine.elected else TARGET}"
        )


class FakeProbe(Command):
    def __init__(self, status, output=""):
        self.status, self.problem, self._output = status, "", output

    def has_exited(self):
        return self.status is not None

    def close(self):
        return self._output


class FakePreflight(FakeProbe):
    """A run of the preflight command, which stays in `machine.preflights` until it is closed."""

    def __init__(self, machine):
        super().__init__(machine.preflight_status, machine.preflight_output)
        self._machine = machine
        machine.preflights.append(self)
        machine.preflight_times.append(machine.world.now)

    def close(self):
        self._machine.preflights.remove(self)
        return super().close()


class FakeTurns:
    """Each machine has only one agent."""

    def take(self, kind):
        return True

    def has(self, kind):
        return False

    def release(self, kind):
        pass


class FakeWorker:
    """Does its work immediately, unless its `name` is among the file systems that hang."""

    is_working = False

    def __init__(self, hung=(), name=""):
        self._hung, self._name, self._backlog = hung, name, []

    def submit(self, work):
        work.__self__._wakes = False
        self._backlog.append(work)
        self.join(0)

    def join(self, seconds):
        while self._backlog and self._name not in self._hung:
            FakeWorker.is_working = True
            self._backlog.pop(0)()
            FakeWorker.is_working = False
        return not self._backlog


def use_disk(machine):
    is_starting = machine.agent is None
    is_agent = machine.process is not None and machine.process.is_current
    assert FakeWorker.is_working or is_starting or not is_agent, "the deadline waits for a disk"


class FakeHost(Host):
    def __init__(self, machine):
        self._machine = machine
        self._commands = []
        self._last_status = ""
        self.must_exit = self.must_reload = False
        self.turns = FakeTurns()
        self._log = FakeWorker()
        self.etc, self.programs, self.proc = (
            Background(self.now, FakeWorker(machine.hung, each)) for each in FILE_SYSTEMS
        )
        self.inspection = Background(self.now, FakeWorker(machine.hung, "proc"))

    def local_data(self, processes, units):
        use_disk(self._machine)
        return self._machine.local_data

    def controls(self, names):
        return {"192.0.2.10": self._machine.name}, [80]

    def probe(self, names, holder, ports):
        use_disk(self._machine)
        machines = self._machine.world.machines.values()
        if any(each.has_address and not each.is_filtered for each in machines):
            return {}
        return {"192.0.2.10": bool(holder)}

    def now(self):
        return self._machine.world.now

    monotonic = now

    def pause(self, seconds):
        for each in (self.etc, self.programs, self.proc, self.inspection):
            each.worker.join(0)
        if not seconds:
            return False
        running = self._commands = [each for each in self._commands if not each.has_exited()]
        before = self.must_exit, self.must_reload

        def is_woken():
            has_signal = (self.must_exit, self.must_reload) != before
            return has_signal or any(each.has_exited() for each in running)

        sockets = self._machine.sockets
        self._machine.process.sleep(seconds, lambda: sockets.has_signalled or is_woken())
        sockets.has_signalled = False
        return is_woken()

    def feed(self, watchdog_s, *, now=False):
        machine = self._machine
        is_in_time = self.now() <= machine.watchdog_at or machine.delay is not float
        assert is_in_time, "systemd would have killed the agent"
        machine.watchdog_at = self.now() + watchdog_s * 0.8  # the real one skips some calls

    def status(self, line):
        pass

    def log(self, line):
        self._machine.said.append(line)

    def debug(self, line, topic=""):
        if self._machine.debug_log is not None:
            self._machine.debug_log.debug(line, topic)

    def raise_priority(self):
        pass

    def settings(self, name):
        use_disk(self._machine)
        return self._machine.settings

    def escaped(self, unit, group, named=()):
        return []

    def may_be_populated(self, group):
        return self._machine.hides_group

    def forget(self, kept):
        pass

    def start_systemctl(self, *words):
        dawdle(self._machine)
        self._commands.append(FakeCommand(self._machine, words))
        return self._commands[-1]

    def link_problem(self, unit):
        return "" if self._machine.has_link else "eth1 is down"

    def fork(self, work, kind=Command):
        if kind is ContainedCommand:
            return FakePreflight(self._machine)
        if isinstance(work, JournalQuery):
            since = self.now() - work.since_s
            return FakeProbe(
                0, "\n".join(line for at, line in self._machine.journal if at >= since)
            )
        is_warm = self.now() >= self._machine.active_at + self._machine.warm_up_s
        return FakeProbe(self._machine.check_status if is_warm else 1)

    def fork_hook(self, work):
        machine, hook = self._machine, FakeProbe(None)
        machine.notified.append(work.keywords)
        status = machine.notify_status
        machine.world.at(self.now() + machine.notify_s, lambda: setattr(hook, "status", status))
        return hook

    def processes(self, group):
        return [4711] if group not in {ADDRESS, TARGET} and self._machine.has_processes else []

    def kill(self, unit, group):
        self._machine.end("signal")
        self._machine.has_leftovers &= self._machine.disk_hangs

    def load_spared(self, name):
        return self._machine.files.spared

    def save_spared(self, name, spared):
        self._machine.files.spared = spared

    def withdraw_address(self, unit):
        """`Machine.shows_address` follows the deadline, which has passed."""
        return not self._machine.keeps_address

    def remove_address(self, unit, group):
        self._machine.has_address = False
        return not self._machine.keeps_address


class FakeFiles(Files):
    def __init__(self, machine):
        super().__init__(machine.elected, "/nowhere")
        self._machine = machine
        self._held = self._members = None
        self.holder = ""
        self.copy = None
        self.is_full = False
        self.unreadable = set()
        """Which of the files "hold" and "holder" cannot be read."""
        self.reloads = 1
        self.reboot()

    def reboot(self):
        self._memory, self._permits, self.fence = None, False, None
        self.spared = {}
        self._news = {}
        self.states = {}

    def state(self, kind):
        return self.states.get(kind, "")

    def save_state(self, kind, text):
        self.states[kind] = text

    def shared_result(self, name):
        return self._news.get(name, "")

    def save_shared_result(self, name, text):
        self._news[name] = text

    def is_fenced(self):
        return self.fence is not None

    def save_fence(self, until):
        dawdle(self._machine)
        if self.is_full and self.fence is None and until is not None:
            raise OSError(28, "No space left on device")
        self.fence = until
        dawdle(self._machine)

    def _daemon_state(self):
        said = self._machine.watchdog.said
        dawdle(self._machine)
        return said

    def reset_ms(self):
        return 0

    def is_missing(self, program, elsewhere):
        use_disk(self._machine)
        return not self._machine.has_program

    def conflicts(self, ip):
        return []

    def save_users(self, users):
        use_disk(self._machine)

    def save_storage(self, storage):
        use_disk(self._machine)

    def save_lease(self, saved_lease, *, permits):
        dawdle(self._machine)
        self._memory, self._permits = saved_lease, permits

    def load_lease(self):
        return self._memory

    def permits(self):
        return self._permits

    def register(self):
        pass

    def retire(self):
        if self._held is None:
            self._memory = None
            self.states.pop("check", None)
            self.states.pop("preflight", None)
            self.states.pop("history", None)
        return True

    def mark_held(self, *, is_held):
        self._is_held = is_held

    def has_deadline(self):
        return self._memory is not None and self._memory.until is not None and not self._is_held

    def _read(self, suffix):
        use_disk(self._machine)
        if suffix in self.unreadable:
            raise Unreadable(Path(f"{self._name}.{suffix}"), "Input/output error")

    def hold(self):
        self._read("hold")
        return self._held

    def save_hold(self, lease):
        use_disk(self._machine)
        self._held = lease

    def remote_hold(self):
        self._read("holder")
        return self.holder

    def save_remote_hold(self, text):
        use_disk(self._machine)
        if self.is_full:
            raise OSError(28, "No space left on device")
        self.holder = text

    def record_copy(self):
        use_disk(self._machine)
        return self.copy

    def save_record_copy(self, copy):
        use_disk(self._machine)
        self.copy = copy

    def other_sets(self):
        use_disk(self._machine)
        return {}

    def members(self):
        use_disk(self._machine)
        return self._members or super().members()

    def save(self, members, others):
        use_disk(self._machine)
        self._members = members
        return True

    def generation(self):
        return self.reloads

    def started(self):
        return set()

    def invocation(self, unit):
        machine = self._machine
        runs = machine.has_address if unit == ADDRESS else machine.is_started
        return str(machine.starts) if runs else ""
