"""`RoutineLab`: runs one command at a time, and checks the properties of routine work."""

from __future__ import annotations

import json
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Callable, Collection
from contextlib import suppress
from pathlib import Path

from tests.hosts.chaos.lab import ASK_S, LOOK_S, STATUS_S, Lab, Work
from tests.hosts.chaos.properties import RECOVERY_S, Violation
from tests.hosts.chaos.routine import properties
from tests.hosts.chaos.routine.properties import Place, Running
from tests.hosts.chaos.routine.setups import PORTS, RESOURCES, Cluster
from tests.hosts.chaos.shapes import UNITS
from tests.hosts.package.hosts import Hosts

_SETUP = ("/etc/raftd/units", UNITS)
_STATE = ("/etc/raftd/elected", "/run/raftd-elect", "/run/raftd-address", "/run/systemd/generator")


class RoutineLab(Lab):
    """Call `command`, record its effect in `cluster`, and then call `settle`."""

    def __init__(self, hosts: Hosts) -> None:
        super().__init__(hosts, [*RESOURCES.values()])
        self.tolerated = {"elections-frequent", "disk-slow"}  # A busy machine causes these.
        self.cluster = Cluster()
        self.counts: Counter[str] = Counter()
        self._running: Running = {}
        self._stopped: set[Place] = set()
        """The interruptions since the last `settle`."""
        self._unmanaged: set[Place] = set()
        """The services that the test itself starts on a retired host."""
        self._looking = threading.Lock()

    def work(self) -> Work:
        return [(self._look, LOOK_S)]

    def _look(self) -> None:
        with self._looking:
            found = self._observe()
            if properties.interrupted(self._running, found):
                found = self._observe()  # The kernel's list can skip an address during a change.
            properties.check_single(found)
            self._stopped |= properties.interrupted(self._running, found)
            self._running = found

    def _observe(self) -> Running:
        """The invocation IDs reveal a restart that is shorter than the time between two looks."""
        self.observer.look()
        found = {}
        for resource, shape in RESOURCES.items():
            for node in self.observer.parts[shape.name]:
                link = self._root(node) / f"run/systemd/units/invocation:{shape.unit}"
                found[node, resource] = ""
                with suppress(OSError):
                    found[node, resource] = str(link.readlink())
        return {place: start for place, start in found.items() if place not in self._unmanaged}

    def _root(self, node: str) -> Path:
        return self.hosts[node].process_directory() / "root"

    def files(self, node: str, directories: Collection[str] = _SETUP) -> dict[str, str]:
        """Return the text of each path, except for the services' own unit files."""
        root, found = self._root(node), {}
        for path in (each for top in directories for each in (root / top[1:]).rglob("*")):
            if (name := f"/{path.relative_to(root)}").removeprefix(f"{UNITS}/") not in PORTS:
                found[name] = ""
                with suppress(OSError):
                    found[name] = str(path.readlink()) if path.is_symlink() else path.read_text()
        return found

    def holder(self, unit: str) -> str:
        return next((node for node, each in self._running if self.cluster.owner(each) == unit), "")

    def command(self, node: str, line: str, statuses: Collection[int] = (0,)) -> str | None:
        """Run a shell line that must exit with one of `statuses`. Return its output, or None
        after a refusal."""
        self.settle()
        self.step(f"{node}: {line}")
        before = self.files(node)
        try:
            done = self.hosts[node].run("sh", "-ec", line, check=False)
        except subprocess.TimeoutExpired:
            raise Violation(f"the command on {node} does not end: {line}") from None
        self.acted = time.monotonic()
        output = f"status {done.returncode}: {done.stdout}{done.stderr}".strip()
        self.steps.append(f"  {output}")
        self.counts.update(commands=1, refusals=int(done.returncode != 0))
        if done.returncode not in statuses or "Traceback" in output:
            raise Violation(f"expected a status in {sorted(statuses)}, but got {output}")
        if (done.returncode or "--dry-run" in line) and self.files(node) != before:
            raise Violation(f"a refusal or a dry run has changed files on {node}")
        return None if done.returncode else done.stdout

    def settle(self, named: Collection[Place] = ()) -> None:
        """Wait until all sets run, and check that only `named` was interrupted."""
        self._look()
        if self.cluster.drained:  # The records decide whether a set can leave a drained host.
            self.await_records()
        self._eventually(lambda: properties.check_placement(self.cluster, self._running), LOOK_S)
        with self._looking:
            stopped, self._stopped = self._stopped, set()
        self.counts.update(interruptions=len(stopped))
        properties.check_named(stopped, set(named))

    def await_records(self) -> None:
        """Read the records into `cluster`, and wait until all agents have noticed them."""

        def check() -> None:
            shown = self.units()
            for unit in self.cluster.units:
                self.cluster.recorded[unit] = self._recorded_addresses(unit)
                properties.check_record(self.cluster, unit, shown.get(unit, {}))

        self._eventually(check, ASK_S)

    def _recorded_addresses(self, unit: str) -> set[str]:
        host = self.hosts[min(self.cluster.setups[unit])]
        done = host.run("raftctl", "-ojson", "units", "record", unit, check=False)
        if done.returncode != 0:
            raise Violation(f"{host.name} cannot read the record of {unit}: {done.stderr}")
        return set(json.loads(done.stdout)["addresses"])

    def check_retired(self, node: str) -> None:
        """A retired host has no file of any set, and its services start without an address."""
        properties.check_files(Cluster(), node, self.files(node, _SETUP + _STATE))
        self._unmanaged = {(node, unit) for unit in PORTS}
        self.command(node, f"systemctl start {' '.join(PORTS)}")
        self.command(node, f"systemctl stop {' '.join(PORTS)}")
        with self._looking:
            self._unmanaged = set()

    def check_clean(self) -> None:
        """Check the status, the keys and the files, after all hosts have been made to agree."""

        def check() -> None:
            for node in self.hosts:
                if found := self.findings(node):
                    raise Violation(f"{node} is not OK: {found}")
                properties.check_files(self.cluster, node, self.files(node, _SETUP + _STATE))
            listed = self.hosts["node1"].sh("raftctl -ojson kv range raftd/").splitlines()
            properties.check_keys(self.cluster, [json.loads(each)["key"] for each in listed])

        self._eventually(check, STATUS_S)
        self.settle()
        self.counts.update(agreements=1)

    def _eventually(self, check: Callable[[], None], pause_s: float) -> None:
        while True:
            try:
                return check()
            except Violation as error:
                if time.monotonic() > self.acted + RECOVERY_S:
                    raise Violation(f"{RECOVERY_S} s after the last command: {error}") from None
            self.pause(pause_s)
