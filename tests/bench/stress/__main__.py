"""`python -m tests.bench.stress`: holds a 2.4 s lease at each of three nodes, under each load.

All three nodes use TLS, and share a disk that is healthy, slow, frozen or uncached. Each load goes
to one node: alternately the leader and a follower. overload.py then measures how the rate falls
under a growing load. Exits with status 1 if a lease was lost.
"""

import argparse
import mmap
import os
import sys
import tempfile
import time
from contextlib import ExitStack, closing
from pathlib import Path

from tests.bench import generator
from tests.bench.stress import loads, overload, timed_raftd
from tests.bench.stress.disks import CONDITIONS, Disk
from tests.bench.stress.light import LightClient
from tests.bench.systems import Raftd
from tests.raftd.etcd.clients import with_ports
from tests.support.daemons.holder import Holder
from tests.support.waiting import WaitTimeout, wait_until

TURN_GOAL_S = 0.25
ROW = "{:<19}{:<10}{:<10}{:>10}{:>8}{:>14}{:>13}{:>6}  {}"
HEAD = "LOAD", "DISK", "NODE", "OK/S", "ERRORS", "LONGEST TURN", "LONGEST GAP", "LOST"


class Stage(ExitStack):
    """The disk, the cluster and the holders."""

    def start(self, directory, source):
        top = self.enter_context(tempfile.TemporaryDirectory(prefix="raftd-stress-", dir=directory))
        self.disk = self.enter_context(Disk(Path(top)))
        self.cluster = Raftd(self.disk.path / "nodes", addresses="tls", source=source)
        self.callback(self.cluster.close)
        nodes = with_ports(self.cluster.nodes)
        self.turns = [*map(self._time_turns, nodes)]
        self.cluster.start()
        for node in nodes:
            self.disk.add_process(node.pid)
        loads.fill(nodes[self.cluster.leader()])
        self.holders = [self.enter_context(closing(Holder(x.socket, x.name))) for x in nodes]

    def _time_turns(self, node):
        file = self.enter_context(tempfile.NamedTemporaryFile(dir="/dev/shm"))  # noqa: SIM115
        file.truncate(8)
        node.program, node.environment["LONGEST_TURN"] = [timed_raftd.__file__], file.name
        return memoryview(mmap.mmap(file.fileno(), 8)).cast("d")

    def measure(self, load, condition, seconds, *, at_leader):
        """Print one row, and return the longest turn, the longest gap and the lost leases. They
        include the time in which the cluster recovers from the load."""
        number = (self.cluster.leader() + (not at_leader)) % len(self.turns)
        for turn, holder in zip(self.turns, self.holders, strict=True):
            turn[0] = holder.longest_gap_s = holder.losses = 0
        with LightClient(self.cluster.nodes[number]) as light, getattr(self.disk, condition)():
            _, responses, errors = zip(
                *loads.run(self.cluster.nodes[number], seconds, load), strict=True
            )
        files = Path(f"/proc/{self.cluster.nodes[number].pid}/fd")
        end = time.monotonic() + seconds
        wait_until(
            lambda: len([*files.iterdir()]) < 150 or time.monotonic() > end,
            "calls end",
            2 * seconds,
        )
        try:
            wait_until(lambda: self.cluster.put(number, "recovered"), "the node recovers", 300)
        except WaitTimeout as error:
            for node in self.cluster.nodes:
                error.add_note(f"The log of {node.name} ends with:\n{node.log[-5000:]}")
            raise
        self.cluster.leader()
        turn = max(each[0] for each in self.turns)
        gap = max(each.longest_gap_s for each in self.holders)
        lost = sum(each.losses for each in self.holders)
        rate = (sum(responses) - sum(errors)) / seconds
        figures = f"{rate:.1f}", sum(errors), f"{turn:.2f} s", f"{gap:.2f} s", lost, light
        print(
            ROW.format(load, condition, "leader" if at_leader else "follower", *figures), flush=True
        )
        for node in self.cluster.nodes:
            assert "Traceback" not in node.log, node.log.partition("Traceback")[2][:5000]
        return turn, gap, lost


def main():
    parser = argparse.ArgumentParser(prog="stress", description=__doc__)
    known = [*loads.LOADS, *CONDITIONS, "overload"]
    parser.add_argument("--only", default="", metavar="NAME,…", help=", ".join(known))
    parser.add_argument("--seconds", type=float, default=15, help="for each row (15)")
    parser.add_argument("--directory", default="/var/tmp", help="for the image of the disk")
    parser.add_argument("--source", type=Path, metavar="TREE", help="run the raftd of that tree")
    options = parser.parse_args()
    only = [*filter(None, options.only.split(","))]
    if unknown := set(only) - set(known):
        parser.error(f"there is no {unknown.pop()!r}; there are {', '.join(known)}")
    if os.geteuid() != 0:
        parser.error("run this as root, because it mounts and freezes a file system")
    lost = 0 if only == ["overload"] else run_loads(options, only, known)
    if not only or "overload" in only:
        try:
            lost += overload.measure(options.directory, options.source, options.seconds / 2)
        except generator.Failed as error:
            print(f"The rates under overload are missing: {error}")
    print(f"{lost} leases lost in total.")
    return 1 if lost else 0


def run_loads(options, only, known):
    """Print the results, and return the number of lost leases."""
    with Stage() as stage:
        stage.start(options.directory, options.source)
        print(ROW.format(*HEAD, "LIGHT GET: P50, MAX"))
        began, rows = time.monotonic(), []
        for load in [each for each in only if each in loads.LOADS] or loads.LOADS:
            for disk in [each for each in only if each in CONDITIONS] or CONDITIONS:
                at_leader = (known.index(load) + known.index(disk)) % 2 == 0
                rows.append(stage.measure(load, disk, options.seconds, at_leader=at_leader))
    turns, gaps, lost = zip(*rows, strict=True)
    print(
        f"{sum(lost)} leases lost in {(time.monotonic() - began) / 60:.0f} minutes. Longest time"
        f" without a renewal: {max(gaps):.2f} s. Longest turn: {max(turns):.2f} s, and above"
        f" {TURN_GOAL_S} s in {sum(each > TURN_GOAL_S for each in turns)} of {len(turns)} rows."
    )
    return sum(lost)


if __name__ == "__main__":
    sys.exit(main())
