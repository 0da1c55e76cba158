"""A timer that fires every minute on three hosts, which are killed, cut off and switched off.

    RAFTD_PACKAGE=dist/raftd_….deb python -m tests.hosts.package.timer_under_faults --minutes 30

The job is for the whole cluster (`raftctl once --every 50s`). It must never begin twice in a period
but once in every minute in which there was a majority all the time.
"""

from __future__ import annotations

import json
import random
import sys
import time
from collections.abc import Iterator
from itertools import pairwise
from typing import NamedTuple

from tests.hosts.package.hosts import Hosts
from tests.hosts.package.long_run import say, three_hosts

EVERY_S = 50
_SERVICE = """
[Service]
Type=oneshot
ExecStart=/bin/sh -c 'echo $INVOCATION_ID $$(date +%%s.%%N) >>/var/log/tick'
"""
_TIMER = """
[Timer]
OnCalendar=*:*:00
AccuracySec=1s
[Install]
WantedBy=timers.target
"""
_FAULTS = ("kill", "cut", "power off")


class Fault(NamedTuple):
    nodes: int
    start: float
    end: float


def main() -> int:
    with three_hosts(__doc__) as (hosts, chance, end):
        install(hosts)
        start = time.time()
        faults = list(disturb(hosts, chance, end))
        return judge(hosts, faults, start, time.time())


def install(hosts: Hosts) -> None:
    for machine in hosts.values():
        machine.write("/etc/systemd/system/tick.service", _SERVICE)
        machine.write("/etc/systemd/system/tick.timer", _TIMER)
        machine.run("raftctl", "once", "--install", "tick.service", "--every", f"{EVERY_S}s")
        machine.run("systemctl", "enable", "--now", "tick.timer")


def disturb(hosts: Hosts, chance: random.Random, end: float) -> Iterator[Fault]:
    """Sometimes two hosts fail at the same time, and then there is no majority."""
    while time.time() < end:
        time.sleep(chance.uniform(1, 50))
        nodes = chance.sample(sorted(hosts), chance.choice((1, 1, 1, 1, 2)))
        kinds = {node: chance.choice(_FAULTS) for node in nodes}
        start = time.time()
        say(", ".join(f"{node}: {kind}" for node, kind in kinds.items()))
        for node, kind in kinds.items():
            match kind:
                case "kill":
                    hosts[node].run("systemctl", "kill", "--signal=KILL", f"raftd@{node}")
                case "cut":
                    hosts.cut(node)
                case "power off":
                    hosts.power_off(node)
        time.sleep(chance.uniform(0, 70))
        for node, kind in kinds.items():
            match kind:
                case "cut":
                    hosts.heal(node)
                case "power off":
                    hosts.power_on(node)
        for machine in hosts.values():
            machine.until("raftctl kv range --limit 1")
        say("all hosts work")
        yield Fault(len(nodes), start, time.time())


def judge(hosts: Hosts, faults: list[Fault], start: float, end: float) -> int:
    """Print what was wrong, and return an exit status."""
    history = ("raftctl", "kv", "history", "raftd/jobs/tick", "-n", "999", "-o", "json")
    events = [json.loads(line) for line in hosts["node1"].out(*history).splitlines()]
    claims = {
        json.loads(event["value"])["run"].partition(".")[0]: event["time_ms"] / 1000
        for event in events
        if '"result"' not in event["value"]
    }
    written = "".join(each.sh("cat /var/log/tick || true") + "\n" for each in hosts.values())
    starts = [line.split() for line in written.splitlines() if line]
    runs = [run for run, _ in starts]
    wrong = [f"a run was not claimed: {run}" for run in runs if run not in claims]
    wrong += [f"a run has started twice: {run}" for run in set(runs) if runs.count(run) > 1]
    times = sorted(claims.values())
    wrong += [
        f"a run began {later - earlier:.3f} s after the one before"
        for earlier, later in pairwise(times)
        if later - earlier < EVERY_S
    ]
    checked = 0
    for minute in range(int(start // 60) + 1, int(end // 60)):
        begin = minute * 60
        overlapping = [each for each in faults if each.start < begin + 60 and each.end > begin]
        if any(each.nodes > 1 for each in overlapping):
            continue  # there was no majority for some time
        checked += 1
        if not any(begin <= each < begin + 60 for each in times):
            wrong.append(f"no run began at {time.strftime('%H:%M', time.localtime(begin))}")
    for text in wrong:
        say(f"WRONG: {text}")
    closest = min(b - a for a, b in pairwise(sorted(float(moment) for _, moment in starts)))
    say(
        f"{len(faults)} faults; {len(claims)} runs, {len(starts)} of them started, at least"
        f" {closest:.1f} s apart; {checked} minutes with a majority; {len(wrong)} wrong"
    )
    return 1 if wrong else 0


if __name__ == "__main__":
    sys.exit(main())
