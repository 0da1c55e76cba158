"""`Distance`: makes the nodes of a cluster on loopback behave like hosts on a network.

Each peer port is behind a proxy that delays both directions (load/far.c). Clients reach their node
without delay. The nodes' files are in memory, and load/slowsync.c makes each sync take SYNC_MS, so
each node has a disk of its own with a known speed.
"""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

from tests.bench.generator import SOURCE, Failed
from tests.support.daemons.cluster import free_port

SYNC_MS = 1
MEMORY = Path("/dev/shm")


class Distance:
    """For one cluster. Call `behind` for each node, then `open`, and at the end `close`."""

    def __init__(self, round_trip_ms: float, build: Path) -> None:
        """Raises Failed."""
        self.slow_disk = (_compiled("slowsync", build), str(SYNC_MS * 1000))
        """the beginning of a node's command"""
        self._command = [_compiled("far", build), str(round(round_trip_ms * 1000 / 2))]
        self._proxy: subprocess.Popen[bytes] | None = None

    def behind(self, advertised: int) -> int:
        """The port on which a node must listen, if the others dial `advertised`."""
        port = free_port()
        self._command.append(f"{advertised}:{port}")
        return port

    def open(self) -> None:
        self._proxy = subprocess.Popen(self._command)

    def close(self) -> None:
        if self._proxy:
            self._proxy.kill()
            self._proxy.wait()


def why_not(build: Path) -> str | None:
    """Why this machine cannot imitate a distance, or None if it can."""
    try:
        slow_disk = Distance(0, build).slow_disk
    except Failed as error:
        return str(error)
    done = subprocess.run([*slow_disk, "true"], capture_output=True, text=True, check=False)
    return f"syncs cannot be delayed: {done.stderr.strip()}" if done.returncode else None


def _compiled(name: str, build: Path) -> str:
    source, program = SOURCE / f"{name}.c", build.absolute() / name
    if not program.exists() or program.stat().st_mtime < source.stat().st_mtime:
        if not shutil.which("gcc"):
            raise Failed("gcc is missing (apt install gcc libc6-dev)")
        build.mkdir(parents=True, exist_ok=True)
        command = ["gcc", "-O2", "-o", program, source]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode != 0:
            raise Failed(f"{source} does not build: {done.stderr[:500]}")
    return str(program)
