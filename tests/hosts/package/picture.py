"""`make picture`: records `raftctl top` during a failover as docs/top.svg, for the README.

The hosts follow the README's quick start. A client writes keys on node3, and node1 loses power.
"""

import io
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from rich.console import Console
from rich.text import Text

from tests.hosts.package import debian
from tests.hosts.package.hosts import Hosts
from tests.hosts.package.probe import ADDRESS, Probe
from tests.support.paths import REPOSITORY

PICTURE = REPOSITORY / "docs/top.svg"
COLUMNS, ROWS = 103, 32
WRITER = """
import contextlib, itertools, time
from raftd.client import Client
from raftd.errors import CallFailed
with Client() as client:
    for number in itertools.count():
        with contextlib.suppress(CallFailed):
            client.put("counter", str(number))
        time.sleep(0.01)
"""


def record(hosts, probe, directory):
    """Return the terminal's screen soon after the takeover, with its ANSI colors."""

    def tmux(*words):
        command = ("tmux", "-u", "-f", os.devnull, "-S", directory / "tmux", *words)
        return subprocess.check_output(command, encoding="utf-8")

    hosts.form_cluster("--tokens")
    for host in hosts.values():
        host.run("raftctl", "units", "add", f"{ADDRESS}/24")
    viewer = hosts["node3"]
    viewer.until("raftctl status --check")
    viewer.run("systemd-run", "--setenv=PYTHONPATH=/usr/lib/raftd", "python3", "-c", WRITER)
    top = viewer.inside("LANG=C.UTF-8", "TERM=xterm", "raftctl", "top")
    tmux("new-session", "-d", "-x", str(COLUMNS), "-y", str(ROWS), *top)
    try:
        time.sleep(75)  # The sparklines fill up.
        hosts.power_off("node1")
        probe.wait_for_takeover(ADDRESS, "node1")
        assert probe.holder() == "node2", "the README's caption says so"
        time.sleep(4)
        return tmux("capture-pane", "-p", "-e")
    finally:
        tmux("kill-server")


def to_svg(screen):
    console = Console(file=io.StringIO(), record=True, width=COLUMNS)
    console.print(Text.from_ansi(screen.rstrip()))
    svg = console.export_svg(title="root@node3: raftctl top", unique_id="top")
    svg = re.sub(r"@font-face \{.*?\}", "", svg, flags=re.DOTALL)  # They would be downloaded.
    svg = svg.replace("<text ", '<text xml:space="preserve" ')
    return "".join(f"{line.strip()}\n" for line in svg.splitlines() if line.strip())


def main():
    if reason := debian.why_not() or (not shutil.which("tmux") and "there is no tmux"):
        return reason
    system, package = debian.system(debian.SUITES[0]), Path(os.environ[debian.PACKAGE])
    with (
        tempfile.TemporaryDirectory() as name,
        debian.installed(system, package) as installed,
        Hosts.boot(installed, Path(name), Path(name)) as hosts,
        Probe(hosts) as probe,
    ):
        screen = record(hosts, probe, Path(name))
    PICTURE.write_text(to_svg(screen), encoding="utf-8")
    print(screen.rstrip())
    return 0


if __name__ == "__main__":
    sys.exit(main())
