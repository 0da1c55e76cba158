"""What an agent in elections.py sees of its host: systemctl, probes, control groups and files."""

from __future__ import annotations

from raftctl.elect.files import Files
from raftctl.elect.host import Command, Host

ADDRESS = "raftd-address@192.0.2.10-24.service"
"""If the unit needs it, systemd starts both."""
SHOW_S = 0.02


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

    def has_ended(self):
        machine = self._machine
        if not self._has_begun:
            return True
        busy = {"start": "activating", "stop": "deactivating"}.get(self._verb)
        is_busy = machine.systemd_hangs or machine.state == busy
        return not is_busy and machine.world.now >= self._ends_at

    def close(self):
        return "\n\n".join(map(self._show, self._names if self._has_begun else ()))

    def _show(self, name):
        machine = self._machine
        common = f"Id={name}\nLoadState=loaded\nControlGroup={name}\n"
        if name == ADDRESS:
            return f"{common}ActiveState={'active' if machine.has_address else 'inactive'}"
        return (
            f"{common}ActiveState={machine.state}\nResult={machine.result}\n"
            f"ActiveEnterTimestamp={machine.starts}\nUnitFileState={machine.file_state}\n"
            f"Wants={ADDRESS if machine.needs_address else ''}"
        )


class FakeProbe(Command):
    def __init__(self, status):
        self.status, self.problem = status, ""

    def has_ended(self):
        return self.status is not None

    def close(self):
        return ""


class FakeHost(Host):
    def __init__(self, machine):
        self._machine = machine
        self._commands = []
        self._told = ""
        self.must_end = False

    def now(self):
        return self._machine.world.now

    def pause(self, seconds):
        if not seconds:
            return
        running = self._commands = [each for each in self._commands if not each.has_ended()]
        before = self.must_end
        self._machine.process.sleep(
            seconds, lambda: any(each.has_ended() for each in running) or self.must_end != before
        )

    def feed(self, watchdog_s):
        machine = self._machine
        assert self.now() <= machine.watchdog_at, "systemd would have killed the agent"
        machine.watchdog_at = self.now() + watchdog_s * 0.8  # the real one skips some calls

    def status(self, line):
        pass

    def log(self, line):
        self._machine.said.append(line)

    def begin(self, *words):
        self._commands.append(FakeCommand(self._machine, words))
        return self._commands[-1]

    def fork(self, work):
        return FakeProbe(self._machine.check_status)

    def processes(self, group):
        return [4711] if group != ADDRESS and self._machine.has_processes else []

    def kill(self, unit, group):
        self._machine.end("signal")
        self._machine.has_leftovers &= self._machine.disk_hangs

    def remove_address(self, unit, group):
        self._machine.has_address = False


class FakeFiles(Files):
    def __init__(self, machine):
        super().__init__(machine.elected, "/nowhere")
        self._machine = machine
        self._held = self._members = None
        self.reboot()

    def reboot(self):
        self._memory, self._permits = None, False

    def remember(self, memory, *, permits):
        self._memory, self._permits = memory, permits

    def recall(self):
        return self._memory

    def permits(self):
        return self._permits

    def register(self):
        pass

    def retire(self):
        if self._held is None:
            self._memory = None
        return True

    def hold(self):
        return self._held

    def save_hold(self, lease):
        self._held = lease

    def members(self):
        return self._members or super().members()

    def save(self, members, others):
        self._members = members
        return True

    def generation(self):
        return 1

    def started(self):
        return set()

    def invocation(self, unit):
        machine = self._machine
        runs = machine.has_address if unit == ADDRESS else machine.is_started
        return str(machine.starts) if runs else ""
