"""Elected sets on three booted hosts, under a seeded sequence of actions. As root:

    RAFTD_PACKAGE=dist/raftd_….deb python -m tests.hosts.chaos --minutes 10

The seed chooses the actions and their pauses. Which host holds a set also depends on timing.
With an odd seed, the sets also use notify, check.required = false and check.successes.
The status is 1 if a property of tests/hosts/chaos/properties.py does not hold.

--routine runs an administrator's commands instead of faults, and checks the properties of
tests/hosts/chaos/routine/properties.py. It uses only --seed, --suite and --commands.
"""

from __future__ import annotations

import argparse
import itertools
import os
import random
import shutil
import signal
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from operator import methodcaller
from pathlib import Path

from tests.compatibility.upgrade import history
from tests.hosts.chaos import bounds, memory, shapes
from tests.hosts.chaos.actions import ACTIONS, troubles
from tests.hosts.chaos.explanations import FAULTS, check_explanation
from tests.hosts.chaos.failover import check_healing
from tests.hosts.chaos.lab import Lab
from tests.hosts.chaos.one_way import check_one_way_partition
from tests.hosts.chaos.properties import Violation
from tests.hosts.chaos.rounds import SHORTEST_ROUND_S, play
from tests.hosts.chaos.routine import setups, tasks
from tests.hosts.chaos.routine.lab import RoutineLab
from tests.hosts.chaos.schedule import rounds
from tests.hosts.package import debian, earlier
from tests.hosts.package.hosts import Hosts
from tests.hosts.package.long_run import say
from tests.hosts.package.machine import Failed

JOURNALS = Path("build/chaos")
EARLIER_HOST = "node3"
ONE_WAY_ROUNDS = 10
"""A one-way partition is checked after the first round, and then at this interval. The faults of
bounds.py follow one round later."""


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        "python -m tests.hosts.chaos",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--seed", type=int, default=random.randrange(1_000_000))
    parser.add_argument("--minutes", type=float, default=10, help="no round begins later (10)")
    parser.add_argument("--suite", choices=debian.SUITES, default=debian.SUITES[0])
    parser.add_argument("--round", type=int, default=1, help="skip the rounds before this one")
    mixed = f"run the previous release on {EARLIER_HOST}"
    modes = parser.add_mutually_exclusive_group()
    modes.add_argument("--mixed", action="store_true", help=mixed)
    modes.add_argument("--routine", action="store_true", help="change, copy and retire setups")
    parser.add_argument("--commands", type=int, default=300, help="the length of --routine (300)")
    for name, known in (("shapes", shapes.SHAPES), ("actions", ACTIONS)):
        listed = f"only some of: {', '.join(known)}"
        parser.add_argument(
            f"--{name}", nargs="+", choices=known, default=[*known], metavar="NAME", help=listed
        )
    options = parser.parse_args()
    if options.mixed and (reason := history.why_missing(history.PREVIOUS)):
        parser.error(reason)
    return options


def needs_disks(options: argparse.Namespace) -> bool:
    """Return whether the run can reach a round with memory pressure. Creating disks takes time."""
    last = options.round + int(options.minutes * 60 / SHORTEST_ROUND_S)
    hands = itertools.islice(rounds(options.seed, options.actions), options.round - 1, last)
    return any(troubles.TROUBLES.get(names[0]) == "memory-pressure" for names in hands)


def accept_risks(lab: Lab) -> None:
    """Each command fails until the set's first agent has joined the queue."""
    host = lab.hosts[lab.upgraded_hosts()[0]]
    for shape in lab.shapes:
        if shape.accepted:
            command = f"raftctl units record {shape.unit} --accept {shape.accepted}"
            lab.step(f"{host.name}: {command}")
            host.until(command)


def wait_for_local_data(lab: Lab) -> None:
    """A set is bound to its host only when its record shows the data."""
    for shape in lab.shapes:
        if shape.has_local_data:
            lab.hosts["node1"].until(f"raftctl units record {shape.unit} | grep '^Local data'")
            (lab.homes[shape.name],) = lab.observer.parts[shape.name]


def start_agents(lab: Lab) -> None:
    agents = [each.agent for each in lab.shapes]
    keeper = [shapes.KEEPER] if any(each.is_fenced for each in lab.shapes) else []
    nodes = list(lab.hosts)

    def start_some(node: str) -> None:
        """Each host begins with a third of the sets."""
        if first := keeper + agents[nodes.index(node) :: 3]:
            lab.type(node, f"systemctl enable --now {' '.join(first)}")

    def enable_all(node: str) -> None:
        lab.type(node, f"systemctl enable --now {' '.join(keeper + agents)}")

    with ThreadPoolExecutor() as pool:
        list(pool.map(start_some, nodes))
        accept_risks(lab)
        list(pool.map(enable_all, nodes))
    wait_for_local_data(lab)
    check_healing(lab)
    lab.longest_recovery_s = 0


def run(lab: Lab, options: argparse.Namespace) -> str:
    """Returns a summary. Raises Violation."""
    if isinstance(lab, RoutineLab):
        return tasks.run(lab, options.seed, options.commands)
    lab.hosts.add_client()
    lab.clients.create()
    lab.hosts.form_cluster("--tokens")
    for script in (each.setup for each in lab.shapes if each.setup):
        with ThreadPoolExecutor() as pool:
            list(pool.map(methodcaller("sh", script), lab.hosts.values()))
    lab.step("the cluster runs")
    with lab.observed():
        start_agents(lab)
        start, count = time.monotonic(), 0
        numbered = enumerate(rounds(options.seed, options.actions), 1)
        for number, names in itertools.islice(numbered, options.round - 1, None):
            holders = (f"{name} on {'+'.join(on)}" for name, on in lab.observer.parts.items())
            lab.note(f"round {number}: {', '.join(names)} ({', '.join(holders)})")
            play(lab, random.Random(f"{options.seed} {number}"), names)
            count += len(names)
            checked_bounds = bounds.check_bounds(lab)
            if (minutes := (time.monotonic() - start) / 60) >= options.minutes:
                break
            if number % ONE_WAY_ROUNDS == 1:
                check_one_way_partition(lab, random.Random(f"one-way {options.seed} {number}"))
            if number % ONE_WAY_ROUNDS == 2:
                bounds.cut_power_of_site(lab)
                bounds.stop_unrecorded(lab)
            if number % 2:
                fault = FAULTS[(options.seed + number // 2) % len(FAULTS)]
                check_explanation(lab, random.Random(f"explain {options.seed} {number}"), fault)
    return (
        f"{count} actions in {minutes:.1f} minutes; the slowest recovery took"
        f" {lab.longest_recovery_s:.0f} s; the status was checked {lab.outages_reported} times"
        f" during outages; {lab.resets} resets by the watchdog; {lab.takeovers} takeovers by the"
        f" NEXT host; {lab.healings} takeovers by a broken standby; {lab.explained} explanations;"
        f" {lab.one_way_partitions} checks of a one-way partition; {lab.waits} sets waited for"
        f" their host; {checked_bounds} upper bounds of outages hold within"
        f" {bounds.TOLERANCE_S:g} s"
    )


def report(lab: Lab, options: argparse.Namespace, error: Exception) -> None:
    directory = JOURNALS / f"{options.suite}-{options.seed}"
    directory.mkdir(parents=True, exist_ok=True)
    steps = "\n".join(lab.steps)
    (directory / "steps").write_text(f"{steps}\n{time.strftime('%H:%M:%S')} {error}\n")
    for node, host in lab.hosts.items():
        script = "raftctl units; raftctl doctor; systemctl list-jobs; systemctl --failed"
        state = host.run("sh", "-c", script, check=False)
        (directory / f"{node}.state").write_text(state.stdout + state.stderr)
    for node, host in lab.hosts.items():
        (directory / f"{node}.journal").write_text(host.whole_journal())
    print(f"\nThe steps:\n{steps}\n\nVIOLATION: {error}\nThe journals are in {directory}.")
    arguments = f"--seed {options.seed} --suite {options.suite}"
    arguments += " --mixed" if options.mixed else ""
    arguments += f" --routine --commands {options.commands}" if options.routine else ""
    print(f"To repeat it: make test-lab LAB=chaos ARGS='{arguments}'")


def boot(options: argparse.Namespace, stack: ExitStack) -> Lab:
    """Install the package and the sets, and boot the hosts. Closing the stack removes them."""
    shared = Path(stack.enter_context(tempfile.TemporaryDirectory()))

    def install(package: Path | str, name: str) -> Path:
        copy = Path(shutil.copy(package, shared / name))
        return stack.enter_context(debian.installed(shapes.system(options.suite), copy))

    tree = install(os.environ[debian.PACKAGE], "raftd.deb")
    if options.routine:
        shapes.install(tree, setups.SERVICES.values())
        return RoutineLab(stack.enter_context(Hosts.boot(tree, shared, shared)))
    chosen = [shapes.SHAPES[name] for name in options.shapes]
    if not (tree / "lib/systemd/system/raftd-fence@.service").exists():
        say("this package has no fencing")
        chosen = [each for each in chosen if not each.is_fenced]
    if options.mixed:  # raftd 0.7 would start these sets regardless of their records.
        chosen = [each for each in chosen if not each.waits_for_its_host]
    if not troubles.has_loop_devices():
        say("skipping the set with a shared disk: it needs loop devices and mkfs.ext4")
        chosen = [each for each in chosen if not each.has_shared_disk]
    if any(each.has_shared_disk for each in chosen):
        stack.enter_context(shapes.shared_disk(tree))
    if options.seed % 2:
        chosen = [shapes.with_options(each) for each in chosen]
    shapes.install(tree, chosen)
    trees = stack.enter_context(memory.disks(tree)) if needs_disks(options) else {}
    if options.mixed:
        trees[EARLIER_HOST] = install(earlier.package_of(history.PREVIOUS), "earlier.deb")
        shapes.install(trees[EARLIER_HOST], chosen)
        if needs_disks(options):
            trees |= stack.enter_context(memory.disks(trees[EARLIER_HOST], [EARLIER_HOST]))
    lab = Lab(stack.enter_context(Hosts.boot(tree, shared, shared, trees)), chosen)
    if options.mixed:
        lab.packages[EARLIER_HOST] = "/shared/earlier.deb"
        lab.tolerated.add("versions-mixed")
        lab.note(f"{EARLIER_HOST} runs the package of commit {history.PREVIOUS}")
    return lab


def main() -> int | str:
    options = parse()
    if (reason := debian.why_not()) is not None:
        return reason
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # leave no hosts behind
    say(f"seed {options.seed}, {options.suite}")
    for action in () if options.routine else options.actions.copy():
        if reason := troubles.why_not(action):
            say(f"skipping {action}: {reason}")
            options.actions.remove(action)
    if not options.actions:
        return "none of the actions can run on this machine"
    with ExitStack() as stack:
        lab = boot(options, stack)
        try:
            say(f"seed {options.seed}: no violation; {run(lab, options)}")
        except (Violation, Failed) as error:
            report(lab, options, error)
            return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
