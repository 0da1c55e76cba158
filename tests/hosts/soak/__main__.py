"""A service, an address, a job, backups and etcd clients on three booted hosts. As root:

    RAFTD_PACKAGE=dist/raftd_….deb python -m tests.hosts.soak --minutes 120

Faults follow each other, but node1's processes are never restarted. The status is 1 if their
resource use does not level off, if the clients' history is not linearizable, or if a property of
tests/hosts/chaos/properties.py does not hold. build/soak gets the samples and the journals.
"""

from __future__ import annotations

import argparse
import os
import random
import shutil
import signal
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from tests.hosts.chaos import shapes
from tests.hosts.chaos.failover import check_healing
from tests.hosts.chaos.lab import Lab, Work
from tests.hosts.chaos.properties import Violation
from tests.hosts.package import debian
from tests.hosts.package.hosts import Hosts
from tests.hosts.package.long_run import say
from tests.hosts.soak import faults, growth, workload
from tests.hosts.soak.clients import EtcdPort, Visitors
from tests.hosts.soak.faults import STEADY
from tests.hosts.soak.usage import Usage
from tests.support.daemons.load import Load, assert_linearizable, summary

RESULTS = Path("build/soak")
SHORTEST_JUDGED_MINUTES = 45
"""The warm-up is a third of a run, and must outlast the login tokens and the recent history."""
FAULTS_PER_ROUND = 6
SAMPLE_S = 10


class SoakLab(Lab):
    """Also runs the visitors and the measurements while it is observed."""

    more_work: Work

    def work(self) -> Work:
        return super().work() + self.more_work


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        "python -m tests.hosts.soak",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--seed", type=int, default=random.randrange(1_000_000))
    parser.add_argument("--minutes", type=float, default=120, help="no round begins later (120)")
    parser.add_argument("--suite", choices=debian.SUITES, default=debian.SUITES[0])
    return parser.parse_args()


def boot(suite: str, shared: Path, stack: ExitStack) -> SoakLab:
    """Boot the hosts, and start the workload. Closing the stack removes the hosts."""
    package = Path(shutil.copy(os.environ[debian.PACKAGE], shared / "raftd.deb"))
    tree = stack.enter_context(debian.installed(shapes.system(suite), package))
    shapes.install(tree, workload.SETS)
    hosts = stack.enter_context(Hosts.boot(tree, shared, shared))
    lab = SoakLab(hosts, workload.SETS)
    lab.tolerated.add("leader-degraded")  # It lasts for minutes after repeated faults of a leader.
    hosts.add_client()
    lab.clients.create()
    hosts.distribute_certificates()
    with ThreadPoolExecutor() as pool:
        list(pool.map(workload.start, hosts.values()))
    for host in hosts.values():
        host.run("systemctl", "enable", "--now", *(shape.agent for shape in lab.shapes))
    hosts.become_client()
    return lab


def holders(lab: Lab) -> set[tuple[str, str]]:
    return {(name, node) for name, parts in lab.observer.parts.items() for node in parts}


def play_round(lab: Lab, number: int, chance: random.Random) -> int:
    """Cause faults while clients work on new keys. Returns the number of failovers."""
    failovers = 0
    ports = [EtcdPort(node) for node in lab.hosts]
    with Load(ports, clients=4, pause_s=0.1, prefix=f"load/{number}/", seed=number) as load:
        for _ in range(FAULTS_PER_ROUND):
            faults.move_work_to_steady_host(lab, chance)
            load.wait_for_acknowledged(50)
            before = holders(lab)
            faults.disturb(lab, chance)
            failovers += len(holders(lab) - before)
    operations = load.recorder.take()
    assert_linearizable(operations)
    lab.type(STEADY, "raftctl kv delete --prefix load/; raftctl explain; raftctl events")
    lab.note(f"round {number} is linearizable: {summary(operations)}")
    return failovers


def count_lines(lab: Lab, path: str) -> int:
    """Return the total number of lines in a file that each host may have."""
    outputs = [host.run("cat", path, check=False).stdout for host in lab.hosts.values()]
    return sum(output.count("\n") for output in outputs)


def run(lab: SoakLab, options: argparse.Namespace, shared: Path) -> Usage:
    """Run rounds until the time is over, and print how often each kind of event has happened."""
    steady = lab.hosts[STEADY]
    units = [f"raftd@{STEADY}.service", *(shape.agent for shape in lab.shapes)]
    usage = Usage(steady, units, RESULTS / "samples.jsonl")
    visitors = Visitors(steady, shared, random.Random(f"visitors {options.seed}"))
    lab.more_work = [
        (visitors.visit, 0.2),
        (visitors.scrape, 2),
        (usage.count_compactions, 2),
        (usage.take_sample, SAMPLE_S),
    ]
    chance = random.Random(options.seed)
    rounds = 0
    failovers = 0
    with lab.observed():
        check_healing(lab)
        end = time.monotonic() + options.minutes * 60
        while time.monotonic() < end:
            rounds += 1
            failovers += play_round(lab, rounds, chance)
    counts = {
        "faults": rounds * FAULTS_PER_ROUND,
        "failovers": failovers,
        "snapshots": len(usage.snapshots) - 1,
        "log compactions": len(usage.log_starts) - 1,
        "trims": len(usage.trims) - 1,
        "runs of the job": count_lines(lab, workload.JOB_LOG),
        "backups": count_lines(lab, workload.BACKUP_LOG),
    }
    counts |= {f"{kind} visits": count for kind, count in sorted(visitors.completed.items())}
    say(", ".join(f"{count} {name}" for name, count in counts.items()))
    missing = [name for name, count in counts.items() if not count]
    if missing and options.minutes >= SHORTEST_JUDGED_MINUTES:
        raise Violation(f"the run had no {', '.join(missing)}")
    return usage


def judge(usage: Usage) -> None:
    """Print the trend of each measurement. Raises Violation if one has not leveled off."""
    trends = growth.trends(usage.samples)
    print(f"{'Medians on ' + STEADY:70} {'second third':>14} {'last third':>14}")
    for name, trend in trends.items():
        print(f"{name:70} {trend.earlier_median:14.0f} {trend.later_median:14.0f}")
    growing = [name for name, trend in trends.items() if trend.is_growing]
    if growing:
        raise Violation(f"these have not leveled off: {', '.join(growing)}")


def main() -> int | str:
    options = parse()
    if (reason := debian.why_not()) is not None:
        return reason
    if shutil.which("etcdctl") is None:
        return "there is no etcdctl: apt install etcd-client"
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # leave no hosts behind
    say(f"seed {options.seed}, {options.suite}")
    RESULTS.mkdir(parents=True, exist_ok=True)
    with ExitStack() as stack:
        shared = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        lab = boot(options.suite, shared, stack)
        try:
            usage = run(lab, options, shared)
            if options.minutes >= SHORTEST_JUDGED_MINUTES:
                judge(usage)
            else:
                say(f"growth is judged only in runs of {SHORTEST_JUDGED_MINUTES} minutes or more")
        except (Violation, AssertionError) as error:
            say(f"VIOLATION: {error}\nThe journals and the samples are in {RESULTS}.")
            return 1
        finally:
            for node, host in lab.hosts.items():
                (RESULTS / f"{node}.journal").write_text(host.whole_journal())
    say(f"seed {options.seed}: no violation")
    return 0


if __name__ == "__main__":
    sys.exit(main())
