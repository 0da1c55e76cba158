"""Damage raftd's files and units on three booted hosts, one at a time. As root:

    RAFTD_PACKAGE=dist/raftd_….deb python -m tests.hosts.damage --count 10

The seed chooses the hosts and the damages. Which host leads or holds the set depends on timing.
The exit status is 1 if a property of tests/hosts/damage/trial.py does not hold.
"""

from __future__ import annotations

import argparse
import os
import random
import re
import signal
import subprocess
import sys
import tempfile
import textwrap
import time
from collections import Counter
from pathlib import Path

from tests.hosts.damage import damages
from tests.hosts.damage.cluster import CREDENTIALS, PACKAGES, Cluster
from tests.hosts.damage.trial import NOTICE_S, Trial
from tests.hosts.package import debian
from tests.hosts.package.hosts import Hosts
from tests.hosts.package.long_run import say
from tests.hosts.package.machine import Failed

JOURNALS = Path("build/damage")
VIOLATION = "VIOLATION"


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        "python -m tests.hosts.damage",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("--seed", type=int, default=random.randrange(1_000_000))
    add("--count", type=int, default=40, help="the number of damages (40)")
    add("--suite", choices=debian.SUITES, default=debian.SUITES[0])
    add("--credentials", choices=CREDENTIALS, help="default: tokens if the seed is even")
    add("--only", default="", metavar="REGEX", help="only matching damages, such as 'delete.*wal'")
    quiet = f"reboot after this long with a status of OK (15; raftd may take up to {NOTICE_S})"
    add("--quiet-seconds", type=float, default=15, metavar="SECONDS", help=quiet)
    add("--power-cut", action="store_true", help="reboot without a clean shutdown")
    add("--list", action="store_true", help="print the possible damages of node1, and exit")
    options = parser.parse_args()
    options.credentials = options.credentials or CREDENTIALS[options.seed % 2]
    try:
        options.only = re.compile(options.only)
    except re.error as error:
        parser.error(f"--only is not a regular expression: {error}")
    return options


def save_journals(hosts: Hosts, directory: Path, error: Exception) -> None:
    directory.mkdir(exist_ok=True)
    (directory / "violation").write_text(f"{error}\n")
    script = "raftctl doctor; raftctl units; systemctl --failed; ls -lR /etc/raftd /var/lib/raftd"
    for node, host in hosts.items():
        state = host.run("sh", "-c", script, check=False)
        (directory / f"{node}.state").write_text(state.stdout + state.stderr)
        (directory / f"{node}.journal").write_text(host.whole_journal())


def matching(cluster: Cluster, only: re.Pattern[str]) -> dict[str, list[damages.Damage]]:
    """Return the selected damages of each host that has any."""
    found = {
        node: selected
        for node, host in cluster.hosts.items()
        if (selected := [each for each in damages.possible(host) if only.search(f"{node} {each}")])
    }
    return found or sys.exit(f"no damage matches '{only.pattern}'; --list prints all damages")


def run(cluster: Cluster, options: argparse.Namespace, directory: Path) -> Counter[str]:
    """Print a line for each damage, and return how often each verdict occurred."""
    verdicts: Counter[str] = Counter()
    earlier: list[damages.Damage] = []
    log = ""
    ran = 0
    parsed = 0
    for number in range(1, options.count + 1):
        chance, start = random.Random(f"{options.seed} {number}"), time.monotonic()
        node, among = chance.choice([*matching(cluster, options.only).items()])
        damage = damages.choose(chance, among, earlier)
        earlier.append(damage)
        trial, reason = Trial(cluster, node, damage), ""
        try:
            verdict = trial.run(options.quiet_seconds, cuts_power=options.power_cut)
        except (Failed, subprocess.TimeoutExpired) as error:
            verdict, reason = VIOLATION, f": {str(error).splitlines()[0]}"
            save_journals(cluster.hosts, directory / str(number), error)
        verdicts[verdict] += 1
        codes, seconds = ", ".join(sorted(trial.codes)) or "OK", time.monotonic() - start
        line = f"{number:2} {node} {damage}: {verdict}{reason} ({codes}; {seconds:.0f} s)"
        line = "\n    ".join([line, *trial.advice.ran])
        ran += len(trial.advice.ran)
        parsed += len(trial.advice.parsed)
        say(line)
        log += f"{line}{textwrap.indent(trial.report, '    ')}\n"
        (directory / "findings").write_text(log)
        if verdict == VIOLATION:
            cluster.restore()
    say(f"suggested commands: ran {ran}, parsed {parsed}")
    return verdicts


def main() -> int | str:
    options = parse()
    if (reason := debian.why_not()) is not None:
        return reason
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # Leave no hosts behind.
    say(f"seed {options.seed}, {options.suite}, credentials: {options.credentials}")
    directory = JOURNALS / f"{options.suite}-{options.seed}"
    directory.mkdir(parents=True, exist_ok=True)
    system = debian.system(options.suite, *PACKAGES)
    with (
        tempfile.TemporaryDirectory() as shared,
        debian.installed(system, Path(os.environ[debian.PACKAGE])) as tree,
        Hosts.boot(tree, Path(shared), Path(shared)) as hosts,
    ):
        cluster = Cluster(hosts, Path(shared))
        try:
            cluster.set_up(options.credentials)
            if options.list:
                print(*damages.possible(hosts["node1"]), sep="\n")
                return 0
            verdicts = run(cluster, options, directory)
        except Failed as error:
            save_journals(hosts, directory / "setup", error)
            return f"The undamaged cluster does not work: {error}\nThe journals are in {directory}."
    violations = verdicts.pop(VIOLATION, 0)
    others = "".join(f"; {verdict}: {count}" for verdict, count in sorted(verdicts.items()))
    say(f"seed {options.seed}: violations: {violations}{others}; the details are in {directory}")
    return 1 if violations else 0


if __name__ == "__main__":
    sys.exit(main())
