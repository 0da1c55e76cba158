"""Test replicated disks with real DRBD in QEMU: the scenarios, and then random faults.

Each step that passes is recorded in build/disks, and is skipped when the same package is tested
again. A run can therefore be interrupted and resumed. Scenarios that are named always run.
"""

import argparse
import hashlib
import os
import shutil
import sys
import tempfile
import time
from contextlib import closing
from multiprocessing import Process
from pathlib import Path

from tests.compatibility.upgrade.history import PREVIOUS
from tests.hosts.disks import guest, hardware, missing_disk, nfs, upgrade  # noqa: F401 - scenarios
from tests.hosts.disks.lab import Lab, enter_own_network, note
from tests.hosts.disks.random_faults import BATCH, run_batch
from tests.hosts.disks.scenarios import SCENARIOS
from tests.hosts.package import debian, earlier

RESULTS = Path("build/disks")


def run_scenario(lab, name):
    a, b = lab.settle()
    note(f"{name}: {a.name} runs the writer")
    since = time.monotonic()
    if name in SCENARIOS:
        SCENARIOS[name](lab, a, b)
        lab.verify(since)
    else:
        run_batch(lab, name)


def parse():
    parser = argparse.ArgumentParser(prog="python -m tests.hosts.disks", description=__doc__)
    parser.add_argument("only", nargs="*", help=f"random, {', '.join(SCENARIOS)}")
    parser.add_argument("--suite", choices=debian.SUITES, default=debian.SUITES[0])
    parser.add_argument("--faults", type=int, default=25, help="the number of random faults")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--minutes", type=float, default=1e9, help="begin no step after this time")
    options = parser.parse_args()
    if unknown := set(options.only) - {"random", *SCENARIOS}:
        parser.error(f"there is no scenario {min(unknown)}")
    if not all(map(shutil.which, ("qemu-system-x86_64", "nbdkit", "xzcat"))):
        parser.error("run `apt install qemu-system-x86 nbdkit xz-utils` first")
    if reason := debian.why_not():
        parser.error(reason)
    return options


def main():
    options = parse()
    guest.system(options.suite)  # This needs the network.
    package, end = Path(os.environ[debian.PACKAGE]), time.monotonic() + options.minutes * 60
    RESULTS.mkdir(parents=True, exist_ok=True)
    passed = RESULTS / f"{options.suite}-{hashlib.sha256(package.read_bytes()).hexdigest()[:12]}"
    passed.touch()
    names = options.only or [*SCENARIOS, "random"]
    steps = [each for each in names if each != "random"]
    if "random" in names:
        steps += [f"random-{options.seed}-{first}" for first in range(0, options.faults, BATCH)]
    left = [
        each for each in steps if each in options.only or each not in passed.read_text().split()
    ]
    before = len(passed.read_text().split())
    for group in ([e for e in left if e != "upgrade"], [e for e in left if e == "upgrade"]):
        if group and time.monotonic() < end:
            installed = earlier.package_of(PREVIOUS) if "upgrade" in group else None
            arguments = (options.suite, package, installed, group, passed, end)
            (process := Process(target=run, args=arguments)).start()
            process.join()
            if process.exitcode:
                return 1
    left = set(left) - set(passed.read_text().split()[before:])
    note(f"{len(steps) - len(left)} of {len(steps)} steps have passed on {options.suite}")
    return "The time is over: run the same command again to resume." if left else 0


def run(suite, package, installed, left, passed, end):
    """Run steps in a new lab until the time `end`, and record each one in the file `passed`."""
    enter_own_network()
    with tempfile.TemporaryDirectory(prefix="raftd-disks-", dir="/var/tmp") as directory:
        guest.build(guest.system(suite), package, Path(directory), installed)
        with closing(Lab(Path(directory), suite)) as lab:
            try:
                if installed:
                    lab.ignored |= {"versions-mixed", "replica-setup"}
                lab.boot()
                lab.create_disk(f"$(realpath {guest.MAIN})" if installed else guest.MAIN)
                while left and time.monotonic() < end:
                    run_scenario(lab, left[0])
                    passed.write_text(f"{passed.read_text()}{left.pop(0)}\n")
            except Exception:
                lab.save_logs(RESULTS)
                raise


if __name__ == "__main__":
    sys.exit(main())
