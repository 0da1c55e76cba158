"""`raftctl metrics` and `raftctl top` with a real daemon, and tmux as the terminal."""

import json
import os
import re
import shutil
import subprocess
import sys
from contextlib import contextmanager

import pytest

from tests.raftd.etcd.clients import raftctl
from tests.raftd.metrics.reading import get, parse
from tests.support.daemons.cluster import Cluster, free_port
from tests.support.paths import REPOSITORY
from tests.support.waiting import wait_until
from tests.system.clients.programs import running

pytestmark = pytest.mark.system


def test_the_command_prints_what_the_port_serves(tmp_path):
    address, file = f"127.0.0.1:{free_port()}", tmp_path / "raftd.prom"
    with Cluster(1, metrics={"listen": address}) as cluster:
        (node,) = cluster.start()
        before = parse(get(address, "/metrics")[1])
        raftctl(node, "kv put a 1")
        raftctl(node, "log show 999")
        assert json.loads(raftctl(node, "metrics -o json"))["metrics"][0]["name"] == "raftd_info"
        assert raftctl(node, f"metrics --file {file}") == ""
        assert "cannot write" in raftctl(node, f"metrics --file {tmp_path}/no/file")
        assert re.search(r"node1 +leader", raftctl(node, "top --interval 0.1"))
        update = json.loads(raftctl(node, "top --interval 0.1 -o json"))
    after = parse(file.read_text())
    assert {key for key in after.keys() ^ before.keys() if "finding" not in key} == set()
    for key in ("requests_total varlink ok", "requests_total varlink rejected"):
        assert after[key] - before[key] == 1
    assert after["commit_duration_seconds_sum"] > before["commit_duration_seconds_sum"]
    assert [each.stat().st_mode & 0o777 for each in tmp_path.iterdir()] == [0o644]
    assert update["rates"]["requests_per_second"] == 0


@pytest.mark.smoke
def test_the_libraries_for_metrics_and_top_are_not_loaded_on_import():
    code = "import sys, raftd.daemon.daemon, raftctl.commands.monitoring.top; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", code], text=True, cwd=REPOSITORY)
    assert not {"rich", "prometheus_client", "h11"} & set(loaded.split())


class Tmux:
    def __init__(self, socket):
        self.command = ["tmux", "-u", "-f", os.devnull, "-S", socket]

    def __call__(self, *words):
        return subprocess.check_output([*self.command, "-N", *words], encoding="utf-8")

    def shows(self, pattern):
        wait_until(lambda: re.search(pattern, self("capture-pane", "-p"), re.DOTALL), pattern)

    def modes(self):
        device, *flags = self("display", "-p", "#{pane_tty} #{alternate_on} #{cursor_flag}").split()
        return flags, subprocess.check_output(["stty", "-g", "-F", device])


@contextmanager
def terminal(socket):
    tmux, environment = Tmux(socket), os.environ | {"LC_ALL": "C.UTF-8"}
    with running(*tmux.command, "-D", env=environment, stdin=subprocess.DEVNULL):
        wait_until(socket.exists, "tmux listens")
        tmux("new-session", "-d", "-x", "80", "-y", "24", "-c", REPOSITORY, "sh")
        try:
            yield tmux
        finally:
            print(tmux("capture-pane", "-p"))


@pytest.mark.skipif(not shutil.which("tmux"), reason="needs tmux")
def test_top_updates_its_display_and_restores_the_terminal():
    with Cluster(1) as cluster, terminal(cluster.directory / "tmux") as tmux:
        (node,) = cluster.start()
        top = f"{sys.executable} -m raftctl --socket {node.socket} top --interval 0.5"
        before = tmux.modes()
        tmux("send-keys", top, "Enter")
        tmux.shows(r"^[\d:]+  node1  can write.*node1 +leader")
        assert tmux.modes() != before
        cluster.wait_until_writable(node)
        tmux.shows(r"requests/s[^\n]*█.*commit p99 ms[^\n]*█")
        node.kill()
        tmux.shows("Retrying")
        node.start()
        tmux("resize-window", "-x", "50", "-y", "10")
        tmux.shows(r"^[\d:]+  node1  can write.*and \d more")
        tmux("send-keys", "C-z")
        tmux.shows("Stopped")
        assert tmux.modes() == before
        for number, (start, key) in enumerate([("fg", "q"), (top, "C-c"), (top, "C-\\")]):
            tmux("send-keys", f"{start}; echo end {number}: $?", "Enter")
            tmux.shows("can write")
            tmux("send-keys", key)
            tmux.shows(f"end {number}: 0")
            assert tmux.modes() == before
