"""`python -m tests.bench`: compares the speed of raftd with that of etcd.

It prints tables, and writes results.json and results.png to build/bench. Keep a copy of the JSON of
each run: with several files, --show prints their medians.
"""

from __future__ import annotations

import argparse
import sys
import time
from pathlib import Path

import msgspec

from tests.bench import generator
from tests.bench.comparison import EVENTS, SELECTIONS, Plan, compare
from tests.bench.plot import Unavailable, plot
from tests.bench.report import report
from tests.bench.results import Results, filesystem, read
from tests.bench.scenarios import SCENARIOS
from tests.bench.summary import summary

NAMES = [*SELECTIONS, *(each.name for each in SCENARIOS), *EVENTS]


def main() -> int:
    plan, runs = _options()
    if runs:
        print(*(summary(runs) if len(runs) > 1 else report(runs[0])), sep="\n")
        return 0
    if not plan.directory.is_dir():
        sys.exit(f"bench: there is no directory {plan.directory}; name another --directory")
    if filesystem(plan.directory) in {"tmpfs", "ramfs"}:
        sys.exit(f"bench: {plan.directory} is memory, not a disk; name another --directory")
    begin = time.monotonic()

    def say(text: str) -> None:
        print(f"{time.monotonic() - begin:5.0f} s  {text}", file=sys.stderr, flush=True)

    try:
        found = compare(plan, say)
    except (generator.Failed, AssertionError) as error:
        sys.exit(f"bench: {error}")
    results = plan.build / "results.json"
    found.write(results)
    print(*report(found), sep="\n")
    print(f"Written to {results}", end="")
    try:
        plot(found, results.with_suffix(".png"))
        print(f" and {results.with_suffix('.png')}.")
    except Unavailable as error:
        print(f"; no plot: {error}.")
    return 0


def _options() -> tuple[Plan, list[Results]]:
    """What to measure, or old results to show again. Exits with 2 if the options are wrong."""
    parser = argparse.ArgumentParser(prog="bench", description=__doc__)
    parser.add_argument(
        "--quick", action="store_true", help="the main rows without TLS, in a minute"
    )
    parser.add_argument("--only", default="", metavar="NAME,…", help=", ".join(NAMES))
    parser.add_argument("--rounds", type=int, help="5; 3 with --quick")
    parser.add_argument(
        "--seconds", type=float, help="a sample takes: 2; 1.2 with --only; 0.7 with --quick"
    )
    parser.add_argument("--entries", type=int, default=100_000, help="for restarts (100,000)")
    parser.add_argument("--limit", type=float, default=1500, help="seconds for everything (1500)")
    parser.add_argument("--profile", action="store_true", help="samples raftd's nodes with py-spy")
    parser.add_argument("--without-etcd", action="store_true")
    parser.add_argument("--source", type=Path, metavar="TREE", help="run the raftd of that tree")
    parser.add_argument(
        "--against",
        type=Path,
        metavar="TREE|ipc|tls",
        help="run the raftd of that tree beside this one's, or this one with such addresses",
    )
    parser.add_argument(
        "--directory", type=Path, default=Plan().directory, help="on the disk to be measured"
    )
    parser.add_argument(
        "--show", type=Path, nargs="+", default=[], metavar="FILE", help="only show earlier runs"
    )
    options = parser.parse_args()
    shown = []
    for file in options.show:
        try:
            shown.append(read(file))
        except (OSError, msgspec.ValidationError, msgspec.DecodeError) as error:
            parser.error(f"{file} has no results that this version can show: {error}")
    only = []
    for name in filter(None, options.only.split(",")):
        if name not in NAMES:
            parser.error(f"there is no {name!r}; there are {', '.join(NAMES)}")
        only += SELECTIONS.get(name, [name])
    plan = Plan(
        only=only,
        quick=options.quick,
        rounds=options.rounds or (3 if options.quick else 5),
        seconds=options.seconds or (0.7 if options.quick else 1.2 if only else 2.0),
        entries=options.entries,
        limit=options.limit,
        history_bytes=2 << 20 if options.quick else Plan().history_bytes,
        with_etcd=not options.without_etcd,
        source=options.source,
        against=options.against,
        directory=options.directory,
        profile=options.profile,
    )
    return plan, shown


if __name__ == "__main__":
    sys.exit(main())
