"""The results of a run. They stay in memory while it runs, and are written as JSON at its end."""

from __future__ import annotations

import os
import platform
import shutil
import statistics
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import msgspec

from raftd import __version__
from tests.bench.generator import Sample


class Row(msgspec.Struct):
    """One measurement of one system in one round. `leader` is an index for the servers' times."""

    scenario: str
    system: str
    round: int
    leader: int
    sample: Sample


class MemoryRow(msgspec.Struct):
    """The memory of one node in bytes, after all measurements with values of one size."""

    system: str
    after: str
    leader: bool
    peak: int
    """VmHWM: the maximum that was ever resident, including pages of mapped files"""
    anonymous: int
    """RssAnon: resident at that moment, without pages of files"""


class Restart(msgspec.Struct):
    """How long a killed follower needs until it has applied everything that it had before."""

    system: str
    entries: int
    rebuilt: bool
    """the state machine was deleted, too, and is rebuilt from the log"""
    seconds: float


class Results(msgspec.Struct):
    """All results. Times are in seconds."""

    machine: dict[str, str]
    rows: list[Row] = []
    memory: list[MemoryRow] = []
    idle_cores: dict[str, float] = {}
    """CPU seconds per second that a whole cluster needs without any calls"""
    lease_cores: dict[str, float] = {}
    """the same while clients keep scenarios.LEASES leases alive"""
    failover_s: dict[str, list[float]] = {}
    restarts: list[Restart] = []
    status_s: list[float] = []
    """`raftctl status`, from start to exit"""
    status_cpu_s: float = 0.0
    profiles: list[str] = []
    """lines about the functions that took the most time"""
    left_out: list[str] = []
    """what was not measured, and why"""
    seconds: float = 0.0

    def samples(self, scenario: str, system: str) -> dict[int, Sample]:
        """By the number of the round."""
        return {
            row.round: row.sample
            for row in self.rows
            if row.scenario == scenario and row.system == system
        }

    def systems(self) -> list[str]:
        """In the order of their turns."""
        return list(dict.fromkeys(row.system for row in self.rows))

    def median(self, scenario: str, system: str, of: Callable[[Sample], float]) -> float | None:
        samples = self.samples(scenario, system).values()
        return statistics.median(of(sample) for sample in samples) if samples else None

    def ratio(self, *what, **others) -> float | None:
        """The median of `ratios`."""
        found = self.ratios(*what, **others)
        return statistics.median(found) if found else None

    def ratios(
        self,
        scenario: str,
        system: str,
        of: Callable[[Sample], float],
        *,
        other_scenario: str | None = None,
        other: str = "etcd",
    ) -> list[float]:
        """One for each round. Other load on the machine affects both systems of a round."""
        ours = self.samples(scenario, system)
        theirs = self.samples(other_scenario or scenario, other)
        return [
            of(ours[number]) / of(theirs[number])
            for number in ours.keys() & theirs.keys()
            if of(theirs[number]) > 0
        ]

    def disturbance(self) -> float:
        """The mean number of cores used by processes that do not belong to the measurement."""
        found = [
            (each.machine_cpu_s - each.generator_cpu_s - sum(each.server_cpu_s)) / each.seconds
            for each in (row.sample for row in self.rows)
        ]
        return max(0.0, statistics.fmean(found)) if found else 0.0

    def write(self, file: Path) -> None:
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(msgspec.json.format(msgspec.json.encode(self), indent=1))


def read(file: Path) -> Results:
    """Raises OSError, or msgspec.ValidationError if the file has another form."""
    return msgspec.json.decode(file.read_bytes(), type=Results)


def describe_machine(directory: Path) -> dict[str, str]:
    """What the figures depend on. `directory` is where the data is."""
    cpu = "unknown"
    for line in Path("/proc/cpuinfo").read_text().splitlines():
        if line.startswith("model name"):
            cpu = line.partition(":")[2].strip()
    return {
        "cpu": f"{os.cpu_count()} x {cpu}",
        "kernel": platform.release(),
        "disk": f"{filesystem(directory)}, {directory}",
        "raftd": f"{__version__}, Python {sys.version.split()[0]}",
        "go": _first_line("go", "version").removeprefix("go version "),
    }


def filesystem(directory: Path) -> str:
    """The type of the file system, as in proc_pid_mountinfo(5)."""
    device = directory.stat().st_dev
    wanted = f"{os.major(device)}:{os.minor(device)}"
    for line in Path("/proc/self/mountinfo").read_text().splitlines():
        mount, _, rest = line.partition(" - ")
        if mount.split()[2] == wanted:
            return rest.split()[0]
    return "unknown file system"


def _first_line(*command: str) -> str:
    if not shutil.which(command[0]):
        return "not installed"
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    return (done.stdout.splitlines() or ["unknown"])[0]
