"""Measures failover of floating addresses on three booted hosts, with raftd and with keepalived.

    RAFTD_PACKAGE=dist/raftd_….deb python -m tests.hosts.package.failover [ROW ...]

    power-cut      the time without a response after a power cut of the holder
    partition      the same after a partition that isolates the holder
    nginx-check    the same after the holder's nginx stops or hangs, with a health check
    nginx-elected  the same after a power cut, if raftd elects nginx together with its address
    restarts       restarts, a package upgrade, a reload and needrestart, with ten addresses
    frozen-disks   all three data file systems are frozen
    link-cut       only the link between the holder and the leader is cut
    frozen-agent   the holder's agent freezes as its host is isolated, also under load
    blackouts      how often a network blackout of the holder interrupts its address
    pauses         the same for pauses of the holder's daemons, and of the whole host
    recovery       how long clients wait after a short fault, in a third as many runs
    short-faults   moves, interruptions and overlaps in cuts, freezes and outages of 2.2 to 12 s
    idle           the CPU use of the idle hosts, compared with the previous release
    load           CPU and disk load with network blackouts

It prints each result when it is known, and a table at the end. docs/reference/performance.md
describes the method. The exit status is 1 if a row could not be measured, if two hosts had one of
raftd's addresses (except after the paused holder of `recovery`), or if a fault that must move
nothing has interrupted an address or service.
"""

import argparse
import os
import random
import re
import shutil
import statistics
import sys
import tempfile
import time
from contextlib import contextmanager
from itertools import product
from pathlib import Path

from tests.compatibility.upgrade import history
from tests.hosts.package import debian, earlier, faults
from tests.hosts.package import failover_nginx as nginx
from tests.hosts.package import failover_recovery as recovery
from tests.hosts.package import failover_scenarios as scenarios
from tests.hosts.package import failover_short_faults as short_faults
from tests.hosts.package.failover_lab import KEEPALIVED, RAFTD, SHORT_TTL, Lab
from tests.hosts.package.long_run import say
from tests.hosts.package.machine import Failed

JOURNALS = Path("build/failover")
BLACKOUT_S = 1.3
IDLE_S = 60
CONTENDERS = ("raftd", "short-ttl", "keepalived")
PAUSES = {
    "pause of raftd": scenarios.pause_of_raftd,
    "pause of the agent, or of keepalived": scenarios.pause_of_agent,
    "pause of the whole host": scenarios.pause_of_host,
}


class Bench:
    """Has a method for each row. Each row boots its own hosts."""

    def __init__(self, options, installed, shared):
        self.table = {}
        """The text of each cell, by the title of its row and the name of its contender."""
        self.failures = []
        self._options = options
        self._installed = installed
        self._shared = shared
        self._chance = random.Random(options.seed)
        self._raftd = RAFTD._replace(settings=f'ttl = "{options.ttl}"\n' if options.ttl else "")
        self._row = ""

    def run(self, row):
        self._row, start = row, time.monotonic()
        try:
            getattr(self, row.replace("-", "_"))()
        except Failed as error:
            self._fail(f"not measured: {error}")
        say(f"{row} took {time.monotonic() - start:.0f} s, load {os.getloadavg()[0]:.1f}")

    def power_cut(self):
        self._takeovers("power cut", scenarios.power_cut)

    def partition(self):
        self._takeovers("partition", scenarios.partition)

    def nginx_check(self):
        contenders = [nginx.with_check(each) for each in (self._raftd, KEEPALIVED)]
        with self._nginx_lab(*contenders) as lab:
            lab.start(*contenders)
            for fault in (nginx.stopped, nginx.hung):
                title, runs = f"nginx {fault.__name__}", []
                for number in range(self._options.rounds):
                    node = scenarios.prepare(lab, self._chance, leads=number % 3 == 2)
                    since = time.monotonic()
                    runs.append(nginx.failure(lab, node, fault))
                    self._progress(f"{title} on {node}, gap in pings", lab.reports(since))
                for name, field in (
                    (title, "total_s"),
                    (f"{title}, from the last passing probe", "since_pass_s"),
                ):
                    own, other = (
                        [getattr(run[each], field) for run in runs] for each in contenders
                    )
                    ratio = statistics.median(own) / statistics.median(other)
                    self._cell(
                        name, RAFTD, f"{_median_and_range(own)}; {ratio:.2f} of keepalived's"
                    )
                    self._cell(name, KEEPALIVED, _median_and_range(other))

    def nginx_elected(self):
        title, times, reports = "power cut of an elected nginx with --ttl 3s", [], []
        with self._nginx_lab(nginx.ELECTED) as lab:
            nginx.elect(lab)
            for number in range(self._options.rounds):
                node = scenarios.prepare(lab, self._chance, leads=number % 3 == 2)
                since = time.monotonic()
                times.append(nginx.power_cut(lab, node))
                reports += lab.reports(since).values()
                self._progress(title, lab.reports(since))
            self._cell(f"{title}: HTTP", RAFTD, _median_and_range(times))
            self._cell(
                f"{title}: ping", RAFTD, f"{describe_times(reports)}; {describe_overlaps(reports)}"
            )

    def restarts(self):
        with self._lab(self._raftd.with_addresses(10), KEEPALIVED.with_addresses(10)) as lab:
            for title, reports in scenarios.maintenance(lab):
                self._undisturbed(title, [reports])

    def frozen_disks(self):
        self._with_service("all disks frozen", scenarios.frozen_disks)

    def link_cut(self):
        self._with_service("link from holder to leader cut", scenarios.link_cut)

    def frozen_agent(self):
        def measure(title):
            runs = []
            for number in range(max(2, self._options.rounds // 6)):
                node = scenarios.prepare(lab, self._chance, leads=self._chance.random() < 0.5)
                pause = (faults.stopped, faults.frozen)[number % 2]
                runs.append(scenarios.partition(lab, node, pause))
                self._progress(f"{title} ({pause.__name__})", runs[-1])
            for contender in lab.contenders:
                self._cell(title, contender, describe_overlaps([each[contender] for each in runs]))

        with self._lab(self._raftd, SHORT_TTL, KEEPALIVED, disks=True) as lab:
            measure("frozen agent and partition")
            with faults.load(lab.hosts):
                measure("frozen agent and partition, under load")

    def blackouts(self):
        self._losses({"blackout of the holder": scenarios.blackout}, (1.8, 2.0, 2.4))

    def pauses(self):
        self._losses(PAUSES, (1.8, 2.4))

    def recovery(self):
        with self._lab(self._raftd, KEEPALIVED, recovery.SERVICE, start=False) as lab:
            recovery.elect_service(lab)
            lab.start(self._raftd, KEEPALIVED)
            for title, fault in recovery.FAULTS.items():
                runs = []
                for number in range(max(1, self._options.rounds // 3)):
                    recovery.end_backoffs(lab)
                    node = scenarios.prepare(lab, self._chance, leads=number % 3 == 2)
                    since = time.monotonic()
                    runs.append(recovery.measure(lab, node, fault))
                    may_overlap = title == recovery.PAUSED_HOLDER
                    self._progress(title, lab.reports(since), may_overlap=may_overlap)
                for contender in lab.contenders:
                    waits = [run[contender] for run in runs]
                    total = _median_and_range([wait.total_s for wait in waits])
                    after = _median_and_range([wait.after_fault_s for wait in waits])
                    self._cell(title, contender, f"{after} after the fault; {total} in total")

    def short_faults(self):
        titles = [title for title in short_faults.FAULTS if re.search(self._options.only, title)]
        if not titles:
            raise Failed(f"--only matches none of: {', '.join(short_faults.FAULTS)}")
        with self._lab(*self._chosen("raftd", "keepalived")) as lab:
            series = short_faults.Series(lab, self._chance)
            for title in titles:
                runs = []
                for number in range(self._options.rounds):
                    run = series.run_round(short_faults.FAULTS[title], leads=number % 2 == 1)
                    runs.append(run)
                    self._progress(title, {contender: run[contender].report for contender in run})
                for contender in lab.contenders:
                    rounds = [run[contender] for run in runs]
                    self._cell(title, contender, short_faults.describe(rounds))

    def idle(self):
        if reason := history.why_missing(history.PREVIOUS):
            raise Failed(reason)
        package = earlier.package_of(history.PREVIOUS)
        title = "idle CPU of three hosts"
        with self._lab(self._raftd, KEEPALIVED) as lab:
            lab.stop(KEEPALIVED)
            with (
                debian.installed(_system(self._options), package) as installed,
                self._lab(self._raftd, installed=installed) as previous,
            ):
                for each in (lab, previous):
                    each.lead(each.gather())
                now, before = scenarios.idle_cpu([lab, previous], IDLE_S)
            ratio = f"{now / before:.2f} times the {before:.1%} of {package.name.split('_')[1]}"
            self._cell(title, RAFTD, f"{now:.1%} of a core, {ratio}")
            lab.stop(self._raftd)
            lab.on_all("systemctl stop 'raftd@*.service'")
            lab.start(KEEPALIVED)
            (share,) = scenarios.idle_cpu([lab], IDLE_S / 6)
            self._cell(title, KEEPALIVED, f"{share:.1%} of a core")

    def load(self):
        minutes, runs = self._options.minutes, []
        with self._lab(self._raftd, KEEPALIVED, disks=True) as lab:
            lab.gather()
            lab.wait_out_grace()
            with faults.load(lab.hosts):
                for what, reports in scenarios.blackouts(
                    lab, self._chance, minutes * 60, BLACKOUT_S
                ):
                    runs.append(reports)
                    if len(runs) % 10 == 0 or any(each.is_disturbed for each in reports.values()):
                        self._progress(f"blackout {len(runs)}, {what}", reports)
            self._undisturbed(f"{minutes:g} minutes of load with {len(runs)} blackouts", runs)

    @contextmanager
    def _nginx_lab(self, *contenders):
        """Boot hosts that also have nginx. The caller starts the contenders."""
        system = _system(self._options, *nginx.PACKAGES)
        with (
            debian.installed(system, self._shared / "raftd.deb") as installed,
            self._lab(*contenders, installed=installed, start=False) as lab,
        ):
            nginx.configure(lab)
            yield lab

    @contextmanager
    def _lab(self, *contenders, installed=None, **options):
        """Boot hosts, and save their journals if the row fails."""
        tree, failures = installed or self._installed, len(self.failures)
        logs = Path(tempfile.mkdtemp(dir=self._shared))
        with Lab.boot(tree, self._shared, logs, contenders, **options) as lab:
            is_finished = False
            try:
                yield lab
                is_finished = True
            finally:
                if not is_finished or len(self.failures) > failures:
                    JOURNALS.mkdir(parents=True, exist_ok=True)
                    for node, host in lab.hosts.items():
                        (JOURNALS / f"{self._row}-{node}.log").write_text(host.whole_journal())
                    say(f"the journals are in {JOURNALS}")

    def _chosen(self, *defaults):
        """Return the contenders that --contenders names, or else those that `defaults` names."""
        by_name = dict(zip(CONTENDERS, (self._raftd, SHORT_TTL, KEEPALIVED), strict=True))
        names = self._options.contenders or defaults
        return [contender for name, contender in by_name.items() if name in names]

    def _takeovers(self, name, fault):
        with self._lab(*self._chosen(*CONTENDERS)) as lab:
            for title, leads in ((f"{name} of the holder", False), (f"{name} of the leader", True)):
                runs = []
                for _ in range(self._options.rounds):
                    runs.append(fault(lab, scenarios.prepare(lab, self._chance, leads=leads)))
                    self._progress(title, runs[-1])
                for contender in lab.contenders:
                    reports = [each[contender] for each in runs]
                    self._cell(
                        title, contender, f"{describe_times(reports)}; {describe_overlaps(reports)}"
                    )

    def _losses(self, kinds, lengths_s):
        """raftd has only one TTL here, because the leases of a node share their renewals."""
        with self._lab(self._raftd, KEEPALIVED) as lab:
            for seconds, name in product(self._options.lengths or lengths_s, kinds):
                title, runs = f"{name} for {seconds:g} s", []
                for number in range(self._options.rounds):
                    node = scenarios.prepare(lab, self._chance, leads=number % 2 == 1)
                    runs.append(scenarios.short_fault(lab, node, kinds[name], seconds))
                    self._progress(title, runs[-1])
                for contender in lab.contenders:
                    lost = sum(bool(x[contender].moves or x[contender].removals) for x in runs)
                    self._cell(title, contender, f"lost in {lost} of {len(runs)}")

    def _with_service(self, name, fault):
        title = f"{name} for {self._options.seconds:g} s"
        with self._lab(self._raftd, KEEPALIVED, disks=True) as lab:
            lab.start_service()
            reports, kept_running = fault(lab, self._options.seconds)
            self._undisturbed(title, [reports])
            self._cell(f"{title}: a service", RAFTD, "keeps running" if kept_running else "stops")
            if not kept_running:
                self._fail(f"{title}: the service has stopped")

    def _undisturbed(self, title, runs):
        for contender in runs[0]:
            reports = [each[contender] for each in runs]
            self._cell(title, contender, _disturbances(reports))
            if contender.is_raftd and any(each.is_disturbed for each in reports):
                self._fail(f"{title}: an address was interrupted")

    def _progress(self, title, reports, *, may_overlap=False):
        parts = [
            f"{contender.name}: {each.gap_s:.2f} s"
            + (f", on two hosts for {each.double_s:.2f} s" if each.doubles else "")
            for contender, each in reports.items()
        ]
        say(f"  {title}: {'; '.join(parts)}; load {os.getloadavg()[0]:.1f}")
        overlaps = any(each.doubles for contender, each in reports.items() if contender.is_raftd)
        if overlaps and not may_overlap:
            self._fail(f"{title}: two hosts had the address")

    def _cell(self, title, contender, text):
        self.table.setdefault(title, {})[contender.name] = text
        say(f"{title}, {contender.name}: {text}")

    def _fail(self, text):
        self.failures.append(f"{self._row}: {text.splitlines()[0]}")
        say(f"FAILED: {text}")


def describe_times(reports):
    return _median_and_range([each.gap_s for each in reports])


def _median_and_range(gaps):
    return f"{statistics.median(gaps):.2f} s ({min(gaps):.2f} to {max(gaps):.2f})"


def describe_overlaps(reports):
    return f"two holders in {sum(bool(each.doubles) for each in reports)} of {len(reports)}"


def _disturbances(reports):
    if not any(each.is_disturbed for each in reports):
        return "no gap, no move"
    gaps, moves, removals, doubles, _ = zip(*reports, strict=True)
    counts = f"moves: {sum(moves)}, removals: {sum(removals)}, overlaps: {sum(doubles)}"
    return f"longest gap {max(gaps):.2f} s, {counts}"


def _system(options, *packages):
    # keepalived.service needs kill(1) from procps for a reload.
    return debian.system(options.system, "keepalived", "needrestart", "procps", *packages)


def _options():
    rows = [line.split()[0] for line in __doc__.split("\n\n")[2].splitlines()]
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("rows", nargs="*", metavar="ROW", default=rows)
    parser.add_argument("--rounds", type=int, default=30, help="runs for each result (30)")
    parser.add_argument(
        "--contenders", nargs="+", choices=CONTENDERS, help="of power-cut, partition, short-faults"
    )
    parser.add_argument("--only", default="", help="a regular expression that selects short-faults")
    parser.add_argument("--lengths", type=float, nargs="+", help="seconds of blackouts and pauses")
    parser.add_argument("--seconds", type=float, default=60, help="of frozen-disks, link-cut (60)")
    parser.add_argument("--minutes", type=float, default=30, help="of load; 0 omits it (30)")
    parser.add_argument("--ttl", help="use this ttl, such as 3s, instead of raftd's default")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--system", choices=debian.SUITES, default=debian.SUITES[0])
    options = parser.parse_args()
    options.rows = ",".join(options.rows).split(",")
    if unknown := [each for each in options.rows if each not in rows]:
        parser.error(f"there is no row {unknown[0]!r}: choose from {', '.join(rows)}")
    if options.rounds < 1:
        parser.error("--rounds must be at least 1")
    return options


def main():
    options = _options()
    if (reason := debian.why_not()) is not None:
        return reason
    if shutil.which("nft") is None:
        return "blackouts need nft: apt-get install nftables"
    with tempfile.TemporaryDirectory() as name:
        package = Path(shutil.copy(os.environ[debian.PACKAGE], Path(name, "raftd.deb")))
        with debian.installed(_system(options), package) as installed:
            bench = Bench(options, installed, Path(name))
            for row in options.rows:
                if row != "load" or options.minutes > 0:
                    bench.run(row)
    names = [each.name for each in (RAFTD, SHORT_TTL, recovery.SERVICE, KEEPALIVED)]
    print(f"\n| Fault | {' | '.join(names)} |\n|---|---|---|---|---|")
    for title, cells in bench.table.items():
        print(f"| {title} | {' | '.join(cells.get(each, '') for each in names)} |")
    return "\n".join(f"FAILED: {each}" for each in bench.failures) or 0


if __name__ == "__main__":
    sys.exit(main())
