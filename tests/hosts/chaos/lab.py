"""`Lab`: hosts that run the sets, while threads observe them and check the properties.

Each method that waits raises the first `Violation` that any thread has found.
"""

from __future__ import annotations

import itertools
import json
import math
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from typing import Any

from tests.hosts.chaos.false_alarms import FalseAlarms, is_intended
from tests.hosts.chaos.network import ClientNetwork
from tests.hosts.chaos.observer import Observer
from tests.hosts.chaos.properties import (
    RECOVERY_S,
    SILENCE_S,
    Places,
    Situation,
    Violation,
    awaited_host,
)
from tests.hosts.chaos.shapes import Shape
from tests.hosts.chaos.watchdog import TIMEOUT_S, Watchdog
from tests.hosts.package.findings import findings_of
from tests.hosts.package.hosts import Hosts
from tests.hosts.package.long_run import say

LOOK_S = 0.1
ASK_S = 0.5
STATUS_S = 3.0
"""The pause between two calls of `raftctl status`, which cost much more than a look."""
CONFIRM_S = 3.0
"""A set that has started just before an OK gets this long to answer the client's next question."""
LINGERING = {"elections-frequent", "disk-slow", "restart-pending", "service-flapping"}
"""The first two last for minutes after their cause, which may be a stall of the real machine. The
third lasts after a library update, until an address moves or the fence keeper is restarted.
The fourth lasts for up to five minutes after checks have moved a set three times."""

Work = list[tuple[Callable[[], None], float]]
"""What each observing thread repeats, and its pause in seconds."""


class Lab:
    def __init__(self, hosts: Hosts, shapes: Sequence[Shape]) -> None:
        self.hosts = hosts
        self.shapes = shapes
        self.clients = ClientNetwork(hosts)
        self.observer = Observer(hosts, shapes)
        self.situation = Situation()
        self.harmed: Places = set()
        """Where an action may have made a set fail, so that the host may count as broken."""
        self.troubles = {node: ExitStack() for node in hosts}
        """Closing a host's stack removes its trouble."""
        self.unstable: dict[Shape, str] = {}
        """The losses of addresses that are violations unless the set's check has failed."""
        self.steps: list[str] = []
        self.longest_recovery_s = 0.0
        self.outages_reported = 0
        self.resets = 0
        self.takeovers = 0
        """How many sets went to their NEXT host, after a status of OK."""
        self.healings = 0
        """How many broken standbys took over."""
        self.explained = 0
        """How many explanations were compared with their faults."""
        self.one_way_partitions = 0
        self.waits = 0
        """How often the status has reported that a set waits for its host."""
        self.homes: dict[str, str] = {}
        """The host of each set whose local data has been recorded."""
        self.packages = dict.fromkeys(hosts, "/shared/raftd.deb")
        """The package that each host has installed."""
        self.tolerated = set(LINGERING)
        """The codes of the findings with which a status still counts as OK."""
        self._alarms = FalseAlarms()
        self._watchdogs = {node: Watchdog(host) for node, host in hosts.items()}
        self._power = threading.RLock()
        self._reset_allowed = dict.fromkeys(hosts, -math.inf)
        """When the host last had a reason to stop feeding its watchdog."""
        self.acted = time.monotonic()
        """When something was last done to the hosts."""
        self._excused = {each.name: self.acted for each in shapes}
        """When the set last did not have to serve."""
        self._reported = dict(self._excused)
        """When all hosts were last asked for their status during an outage of the set."""
        self._errors: list[Exception] = []
        self._is_over = threading.Event()

    def work(self) -> Work:
        work = [(self._check_holders_and_answers, LOOK_S), (self._check_status, STATUS_S)]
        work.append((self.clients.connect_booted_hosts, LOOK_S))
        work.append((self._check_alarms, 3 * STATUS_S))
        work += [(partial(self.observer.ask, each), ASK_S) for each in self.shapes]
        if any(each.is_fenced for each in self.shapes):
            work.append((self._check_watchdogs, LOOK_S))
        return work

    @contextmanager
    def observed(self) -> Iterator[None]:
        threads = [threading.Thread(target=self._repeat, args=each) for each in self.work()]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            self._is_over.set()
            for node in self.hosts:
                self.end_trouble(node)
            for thread in threads:
                thread.join()
            if self._errors:  # it explains whatever else has gone wrong since
                raise self._errors[0]

    def _repeat(self, work: Callable[[], None], pause_s: float) -> None:
        try:
            self.hosts.become_client()
            while not self._is_over.wait(pause_s):
                work()
        except Exception as error:
            self._errors.append(error)
            self._is_over.set()

    # ---- for the actions

    def upgraded_hosts(self) -> list[str]:
        """Return the hosts that do not run an earlier release."""
        return [node for node, package in self.packages.items() if package.endswith("/raftd.deb")]

    def note(self, text: str) -> None:
        self.steps.append(f"{time.strftime('%H:%M:%S')} {text}")
        say(text)

    def step(self, text: str) -> None:
        """Something is done to the hosts, so the time to recover begins again."""
        self.pause(0)
        self.acted = time.monotonic()
        self.note(text)

    def type(self, node: str, script: str) -> bool:
        """An administrator's command may be refused, but it must end."""
        self.step(f"{node}: {script}")
        try:
            done = self.hosts[node].run("sh", "-ec", script, check=False)
        except subprocess.TimeoutExpired:
            raise Violation(f"the command on {node} does not end: {script}") from None
        if done.returncode != 0:
            self.note(f"  status {done.returncode}: {done.stderr.strip()[-300:]}")
        return done.returncode == 0

    def pause(self, seconds: float) -> None:
        if self._is_over.wait(seconds):
            raise self._errors[0]

    def end_trouble(self, node: str) -> None:
        with self._power:
            self.troubles[node].close()

    def cut_power(self, node: str) -> None:
        with self._power:
            self.situation.off.add(node)
            self.end_trouble(node)  # A process that waits for a frozen disk cannot be killed.
            self.hosts.power_off(node)
            self._watchdogs[node].lose_power()

    def bring_up(self) -> None:
        """Wait for the hosts that reboot, and switch on those that are off."""
        for node in sorted(self.situation.off):
            host, end = self.hosts[node], time.monotonic() + RECOVERY_S
            while not (host.is_off() or host.has_rebooted()):
                if time.monotonic() > end:
                    raise Violation(f"the shutdown of {node} does not end")
                self.pause(ASK_S)
            if host.is_off():
                self.step(f"{node}: power on")
                host.power_on()
            else:
                host.wait_for_reboot()
            self.acted = time.monotonic()
            self.situation.off.remove(node)

    def wait_for_outcome(self) -> None:
        """Until each set has answered, or need not and the hosts have reported its outage."""
        start = time.monotonic()

        def is_decided(shape: Shape) -> bool:
            parts = self.observer.parts[shape.name]
            if self.observer.answered[shape.name] > start:
                return True
            if self.situation.must_serve(shape, parts):
                return False
            is_unseen = self.situation.is_frozen_unseen(shape, parts)
            return is_unseen or self._reported[shape.name] > start

        while not all(map(is_decided, self.shapes)):
            self.pause(ASK_S)

    def end_faults(self) -> None:
        """Record that everything is repaired, and wait until each set answers."""
        # A mount stays a moment longer than the process that has used it.
        # The watchdog may still reset a host, for what has happened before.
        old = self.situation
        self.situation = Situation(
            old.off, mount_in_use=old.mount_in_use, slow_systemd=old.slow_systemd
        )
        self.pause(max(0, max(self._reset_allowed.values()) + 2 * TIMEOUT_S - time.monotonic()))
        self.bring_up()
        self.acted = time.monotonic()
        while any(map(self._has_leftovers, self.shapes)):
            if time.monotonic() > self.acted + RECOVERY_S:
                raise Violation(f"leftovers after the repair: {self.observer.parts}")
            self.pause(ASK_S)
        self.situation = Situation()
        self.wait_for_outcome()

    def _has_leftovers(self, shape: Shape) -> bool:
        """A mount that was in use counts even before the next holder has started."""
        parts = self.observer.parts[shape.name]
        users = [node for node, name in self.situation.mount_in_use if name == shape.name]
        return len(parts) > 1 or any(parts.get(node) == {shape.mount} for node in users)

    def units(self) -> dict[str, dict[str, Any]]:
        """Return what `raftctl units` reports, by unit. It is empty without a quorum."""
        for node in sorted(self.hosts.keys() - self.situation.troubled):
            done = self.hosts[node].run("raftctl", "units", "-ojson", check=False)
            if done.returncode == 0:
                return {each["unit"]: each for each in map(json.loads, done.stdout.splitlines())}
        return {}

    # ---- the properties

    def _check_holders_and_answers(self) -> None:
        situation = self.situation
        self.observer.look()
        now = time.monotonic()
        self._alarms.record_faults(situation, now)
        for shape in self.shapes:
            parts = self.observer.parts[shape.name]
            if situation.are_two_holders(shape, parts):
                raise Violation(f"{shape.unit} has two holders: {parts}")
            if moved := situation.forbidden_move(shape, parts):
                raise Violation(f"{shape.unit} has moved to {moved} without a fault")
            if (home := self.homes.get(shape.name)) and parts.keys() - {home}:
                raise Violation(f"{shape.unit} has left its data on {home}: {parts}")
            self._check_stable(situation, shape)
            if not situation.must_serve(shape, parts):
                self._excused[shape.name] = now
            since = max(self.observer.answered[shape.name], self._excused[shape.name], self.acted)
            self.longest_recovery_s = max(self.longest_recovery_s, now - since)
            if now - since > RECOVERY_S:
                raise Violation(f"{shape.unit} could run, but gave no answer for {RECOVERY_S} s")

    def _check_stable(self, situation: Situation, shape: Shape) -> None:
        node, parts = situation.stable.get(shape.name), self.observer.parts
        if shape in self.unstable or not situation.lost_addresses(shape, parts[shape.name]):
            return
        self.observer.look()  # The kernel's list can skip an address while another one changes.
        if lost := situation.lost_addresses(shape, parts[shape.name]):
            loss = f"{shape.unit} is not stable: {node} has lost {', '.join(sorted(lost))}"
            if not (shape.has_check and node in situation.slow_probes):
                raise Violation(loss)
            self.unstable[shape] = loss

    def _check_watchdogs(self) -> None:
        with self._power:
            for node, watchdog in self._watchdogs.items():
                if any(self.situation.may_reset(node, each) for each in self.shapes):
                    self._reset_allowed[node] = time.monotonic()
                if not watchdog.has_expired():
                    continue
                self.note(f"{node}: the watchdog resets it")
                self.cut_power(node)
                self.acted = time.monotonic()
                self.resets += 1
                if time.monotonic() > self._reset_allowed[node] + 2 * TIMEOUT_S:
                    raise Violation(f"{node} was reset without need")

    def _silent(self, since: float) -> list[Shape]:
        return [
            each
            for each in self.shapes
            if 0 < self.observer.answered[each.name] < since
            and not self.situation.is_frozen_unseen(each, self.observer.parts[each.name])
        ]

    def _check_status(self) -> None:
        since = time.monotonic() - SILENCE_S
        if not (silent := self._silent(since)):
            return
        situation = self.situation
        for node in self.hosts:
            if findings := self.findings(node):
                self._record_waits(situation, silent, findings)
                continue
            self._is_over.wait(CONFIRM_S)
            if not self._is_over.is_set() and (still := self._silent(since)):
                units = ", ".join(each.unit for each in still)
                raise Violation(f"{node} says OK after {SILENCE_S} s without an answer of {units}")
        self.outages_reported += 1
        for shape in silent:
            self._reported[shape.name] = time.monotonic()

    def _record_waits(
        self, situation: Situation, silent: list[Shape], findings: list[dict[str, Any]]
    ) -> None:
        for shape, finding in itertools.product(silent, findings):
            node = awaited_host(shape, finding)
            if node and situation.awaited.get(shape.name) != node:
                situation.awaited[shape.name] = node
                self.waits += 1
                self.note(f"  {shape.name} waits for {node}, according to the status")

    def _check_alarms(self) -> None:
        for node in self.hosts:
            if node not in self.situation.troubled | self.situation.off:
                with suppress(subprocess.TimeoutExpired):  # A trouble has begun meanwhile.
                    self._alarms.check(node, self._unintended_findings(node), time.monotonic())

    def _unintended_findings(self, node: str) -> list[dict[str, Any]]:
        is_upgraded = node in self.upgraded_hosts()
        findings = findings_of(self.hosts[node])
        return [each for each in findings if not is_intended(each, is_upgraded=is_upgraded)]

    def findings(self, node: str) -> list[dict[str, Any]]:
        """Empty if the host says OK. A LINGERING finding would hide each wrong OK meanwhile."""
        if node in self.situation.troubled:
            return [{"code": "no-status", "cause": "raftctl may hang on this host"}]
        host = self.hosts[node]
        check = host.run("raftctl", "status", "--check", check=False)
        if check.returncode == 0:
            return []
        if check.returncode == 1:
            found = self._unintended_findings(node)
            return [each for each in found if each["code"] not in self.tolerated]
        failure = {"code": "no-status", "cause": check.stdout + check.stderr}
        is_critical = check.returncode == 2
        return [failure, *self._unintended_findings(node)] if is_critical else [failure]
