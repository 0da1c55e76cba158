"""`Profiles`: samples the Python stacks of raftd's nodes with py-spy, and sums them up."""

from __future__ import annotations

import shutil
import signal
import subprocess
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from tests.bench.generator import Failed

LINES = 12


class Profiles:
    """Each file has folded stacks, which flamegraph.pl and speedscope read."""

    def __init__(self, directory: Path) -> None:
        """Raises Failed."""
        if not shutil.which("py-spy"):
            raise Failed("profiles need py-spy in PATH (pip install py-spy), and root")
        directory.mkdir(parents=True, exist_ok=True)
        self._directory = directory
        self._stacks: dict[Path, list[str]] = {}

    @contextmanager
    def taking(self, row: str, pids: Mapping[str, int]) -> Iterator[None]:
        """Samples the processes meanwhile. `pids` are by the role of the node. Raises Failed."""
        files = {role: self._directory / f"{row}.{role}.folded" for role in pids}
        command = ["py-spy", "record", "--nonblocking", "--nolineno", "--format=raw", "--rate=200"]
        spies = {
            role: subprocess.Popen(
                [*command, f"--pid={pid}", f"--output={files[role]}"],
                stdout=subprocess.DEVNULL,
                stderr=subprocess.PIPE,
                text=True,
            )
            for role, pid in pids.items()
        }
        try:
            yield
        finally:
            for spy in spies.values():
                spy.send_signal(signal.SIGINT)
            said = {role: spy.communicate()[1] for role, spy in spies.items()}
        for role, file in files.items():
            if spies[role].returncode != 0:
                raise Failed(f"py-spy: {said[role].strip()}")
            stacks = self._stacks.setdefault(file, [])
            stacks += file.read_text().splitlines(keepends=True)
            file.write_text("".join(stacks))

    def lines(self) -> Iterator[str]:
        """For each file, the functions that were running in the most samples."""
        for file, stacks in self._stacks.items():
            samples: Counter[str] = Counter()
            for line in stacks:
                stack, _, count = line.rpartition(" ")
                samples[stack.rpartition(";")[2] or "(outside Python)"] += int(count)
            yield f"{file}: {samples.total()} samples"
            for function, count in samples.most_common(LINES):
                yield f"  {count / samples.total():4.0%} {function}"
