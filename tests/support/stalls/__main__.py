"""Runs a command, and freezes all its processes for 2 to 3 seconds about every 15 seconds.

    python -m tests.support.stalls --seed 7 -- make test

The exit status is that of the command, or 2 if it cannot be run or frozen. The command runs in a
control group of its own. Unlike SIGSTOP, the cgroup freezer stops all processes together, is
invisible to shells and debuggers, and does not resume a process that a test has stopped.
"""

from __future__ import annotations

import argparse
import os
import random
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.support.stalls.cgroups import OWN_GROUP, own_group

LENGTH_S = (2.0, 3.0)
ADVICE = "Run it as root, or under `systemd-run --user --scope -p Delegate=yes`."


def schedule(seed: int, every_s: float) -> Iterator[tuple[float, float]]:
    """Yield how long the command runs before each freeze, and how long that freeze lasts."""
    dice = random.Random(seed)
    while True:
        # Some intervals must exceed a session's TTL, because a lease starts again after a stall.
        running_s = (every_s - sum(LENGTH_S) / 2) * dice.uniform(0.3, 1.7)
        yield max(running_s, 0.5), dice.uniform(*LENGTH_S)


@contextmanager
def new_group() -> Iterator[Path]:
    group = own_group() / f"raftd-stalls-{os.getpid()}"
    group.mkdir()
    try:
        yield group
    finally:
        with suppress(OSError):  # the command has left a process behind
            group.rmdir()


def freeze(group: Path, length_s: float) -> None:
    try:
        (group / "cgroup.freeze").write_text("1")
        time.sleep(length_s)
    finally:
        (group / "cgroup.freeze").write_text("0")


def run(command: list[str], group: Path, seed: int, every_s: float) -> int:
    freeze(group, 0)  # fails before the command starts if the kernel has no freezer
    enter = ["sh", "-c", 'echo 0 >"$0/cgroup.procs" && exec "$@"', str(group)]
    lengths = []
    with subprocess.Popen([*enter, *command], env=os.environ | {OWN_GROUP: str(group)}) as process:
        # This process must outlive the command, or the command could stay frozen.
        for number in (signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM):
            signal.signal(number, lambda received, _: process.send_signal(received))
        for running_s, length_s in schedule(seed, every_s):
            with suppress(subprocess.TimeoutExpired):
                process.wait(running_s)
                break
            freeze(group, length_s)
            lengths.append(length_s)
    print(f"stalls: seed {seed}, freezes: {len(lengths)}, {sum(lengths):.0f} s in total")
    return process.returncode if process.returncode >= 0 else 128 - process.returncode


def main() -> int:
    parser = argparse.ArgumentParser(
        "python -m tests.support.stalls", description=__doc__.splitlines()[0]
    )
    parser.add_argument("--seed", type=int, default=random.randrange(1_000_000))
    parser.add_argument("--every", type=float, default=15.0, metavar="SECONDS")
    parser.add_argument("command", nargs="+")
    options = parser.parse_args()
    print(f"stalls: seed {options.seed}", flush=True)
    try:
        with new_group() as group:
            return run(options.command, group, options.seed, options.every)
    except OSError as error:
        print(f"stalls: cannot freeze a control group: {error}. {ADVICE}", file=sys.stderr)
        return 2


if __name__ == "__main__":
    sys.exit(main())
