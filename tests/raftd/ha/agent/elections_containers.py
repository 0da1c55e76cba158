"""Hosts for elections.py whose unit is a client of a container engine.

The container is no process of the unit. It runs in a slice, and ignores SIGTERM. `World.check`
counts a host while its container runs, so every step checks that it never runs on two hosts.
"""

from __future__ import annotations

import pytest

from raftd.ha.local import external_workloads
from tests.raftd.ha.agent import elections
from tests.raftd.ha.agent.elections import UNIT, Machine
from tests.raftd.ha.agent.elections_host import FakeCommand, FakeHost, FakeProbe, dawdle

SLICE = "machine-app.slice"
SCOPE_TIMEOUT_S = 90.0
"""systemd waits so long before it kills a scope's processes."""
TURN_S = 0.2


@pytest.fixture
def containers(monkeypatch):
    """Worlds that are created afterwards have these hosts."""
    monkeypatch.setattr(elections, "Machine", ContainerMachine)
    monkeypatch.setattr(elections, "FakeHost", ContainerHost)


class ContainerMachine(Machine):
    """The unit runs `docker run`. Its stop command, `docker stop`, takes `stop_s`."""

    def __init__(self, world, name):
        super().__init__(world, name)
        self.has_slice = True
        self.has_restart_policy = False
        self.engine_hangs = False
        self.has_container = self.slice_is_active = self.is_sealed = False
        self.client_runs = self.stop_command_runs = False
        self.containers = 0
        """How many the engine has started."""
        self._engine_wants_one = False
        self._slice_ends_at = None
        """Not None while the slice has a stop job."""
        self._is_due = False

    @property
    def has_processes(self):
        return super().has_processes or self.has_container

    @property
    def slice_is_stopping(self):
        return self._slice_ends_at is not None

    def start(self):
        if not self.is_started:
            self.slice_is_active, self._slice_ends_at = self.has_slice, None
            self.client_runs = self._engine_wants_one = True
            self._go_on_soon()
        super().start()

    def stop(self):
        if self.state in {"activating", "active"}:
            self.stop_command_runs = True
        if self.slice_is_active and not self.slice_is_stopping:
            self._slice_ends_at = self.world.now + SCOPE_TIMEOUT_S
            self._go_on_soon()
        super().stop()

    def end(self, result):
        if result == "success" and self.stop_command_runs:
            if self.engine_hangs:
                self.world.at(self.world.now + 1, self._retry_stop_command)
                return
            self.has_container = self._engine_wants_one = False
        self.client_runs = self.stop_command_runs = False
        super().end(result)

    def _retry_stop_command(self):
        if self.stop_command_runs:
            self.end("success")

    def kill_container(self):
        if self.has_container:
            self.has_container, self._engine_wants_one = False, self.has_restart_policy
            self._go_on_soon()

    def power_off(self):
        self.kill_container()
        super().power_off()
        self.client_runs = self.stop_command_runs = self.slice_is_active = self.is_sealed = False
        self._slice_ends_at = None
        self._engine_wants_one = self.has_restart_policy and self.containers > 0
        self._go_on_soon()

    def _go_on_soon(self):
        if not self._is_due:
            self._is_due = True
            self.world.at(self.world.now + TURN_S, self._go_on)

    def _go_on(self):
        """The engine starts a container that it was asked for, and systemd stops the slice."""
        self._is_due = False
        if self._engine_wants_one and not self.engine_hangs and not self.systemd_hangs:
            self._engine_wants_one = False
            passes_guard = self.slice_is_active or self.files.permits()
            if not self.has_slice or (passes_guard and not self.is_sealed):
                self.has_container, self.slice_is_active = True, self.has_slice
                self.containers += 1
        can_stop = self.slice_is_stopping and not self.systemd_hangs and not self.is_started
        if can_stop and (not self.has_container or self.world.now >= self._slice_ends_at):
            self.kill_container()
            self.slice_is_active, self.is_sealed, self._slice_ends_at = False, False, None
        if self._engine_wants_one or self.slice_is_stopping:
            self._go_on_soon()


class ContainerCommand(FakeCommand):
    def has_exited(self):
        waits = self._has_begun and self._verb == "stop" and self._machine.slice_is_stopping
        return not waits and super().has_exited()

    def _show(self, name):
        machine = self._machine
        if name == SLICE:
            return (
                f"Id={name}\nLoadState=loaded\nControlGroup={name}\nPartOf={UNIT}\n"
                f"ActiveState={'active' if machine.slice_is_active else 'inactive'}\n"
                f"Job={'1' if machine.slice_is_stopping else ''}"
            )
        shown = super()._show(name)
        if name != UNIT:
            return shown
        shown = shown.replace("argv[]=app", f"argv[]=docker run --cgroup-parent={SLICE} app")
        if machine.has_slice:
            return f"{shown}\nConsistsOf={SLICE}".replace("\nWants=", f"\nWants={SLICE} ")
        return shown


class ContainerHost(FakeHost):
    def start_systemctl(self, *words):
        dawdle(self._machine)
        self._commands.append(ContainerCommand(self._machine, words))
        return self._commands[-1]

    def fork(self, work):
        hangs = work is external_workloads._inspect and self._machine.engine_hangs
        return FakeProbe(None) if hangs else super().fork(work)

    def processes(self, group):
        machine = self._machine
        if group == SLICE:
            return [4712] * (machine.has_container and machine.has_slice)
        return [4711] * (group == UNIT and (machine.is_started or machine.has_leftovers))

    def seal(self, group, *, is_sealed):
        self._machine.is_sealed = is_sealed and self._machine.slice_is_active

    def kill(self, unit, group):
        if unit == SLICE:
            self._machine.kill_container()
        else:
            super().kill(unit, group)

    def kill_except_stop_commands(self, unit, group, own, seconds, *, was_empty):
        machine = self._machine
        machine.client_runs = False
        if not machine.stop_command_runs:
            super().kill(unit, group)
