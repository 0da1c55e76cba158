"""`three_hosts`: what tests begin with that run on three hosts for many minutes.

They are started by hand, as python -m tests.hosts.package.NAME, and not by pytest.
"""

from __future__ import annotations

import argparse
import os
import random
import shutil
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from tests.hosts.package import debian
from tests.hosts.package.hosts import Hosts


class Run(NamedTuple):
    hosts: Hosts
    chance: random.Random
    end: float
    """Unix time"""


@contextmanager
def three_hosts(description: str | None) -> Iterator[Run]:
    """A cluster on three hosts, as the command line wants it."""
    parser = argparse.ArgumentParser(description=(description or "").partition("\n")[0])
    parser.add_argument("--minutes", type=int, default=30)
    parser.add_argument("--seed", type=int, default=random.randrange(1_000_000))
    parser.add_argument("--system", choices=debian.SUITES, default=debian.SUITES[-1])
    options = parser.parse_args()
    if (reason := debian.why_not()) is not None:
        sys.exit(reason)
    say(f"seed {options.seed}, {options.system}")
    with tempfile.TemporaryDirectory() as name:
        shared = Path(name)
        package = Path(shutil.copy(os.environ[debian.PACKAGE], shared))
        tree = debian.systems()[options.system]
        with (
            debian.installed(tree, package) as installed,
            Hosts.boot(installed, shared, shared) as hosts,
        ):
            hosts.form_cluster("--trust-network")
            yield Run(hosts, random.Random(options.seed), time.time() + 60 * options.minutes)


def say(text: str) -> None:
    print(time.strftime("%H:%M:%S"), text, flush=True)
