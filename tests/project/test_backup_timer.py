"""The script of raftd-backup@.service: which backups it keeps, and the findings that result."""

import os
import subprocess
import sys
from random import Random

import pytest

from raftd.node.diagnosis import host
from raftd.storage import backup
from tests.support.daemons.cluster import Cluster
from tests.support.paths import REPOSITORY
from tests.support.waiting import wait_until

pytestmark = pytest.mark.system

_SCRIPT = REPOSITORY / "packaging/bin/backup"
_FAKE_RAFTCTL = """
for file; do :; done
case $OUTCOME in
    current) echo "$NOW" >"$file"; echo '{"stale":false,"stale_reason":null}' ;;
    stale) echo "$NOW" >"$file"; echo '{"stale":true,"stale_reason":"no quorum"}' ;;
    interrupted) echo "$NOW" >"$file"; touch "${file%/*}/.${file##*/}.part"; exit 1 ;;
    failed) exit 7 ;;
esac
"""


class Timer:
    """Runs a copy of the script that saves below `root`. `programs` replace commands by name."""

    def __init__(self, root, monkeypatch, **programs):
        monkeypatch.setattr(host, "ROOT", root)
        self.directory = root / "var/backups/raftd/node1"
        self._bin = root / "bin"
        self._bin.mkdir()
        script = _SCRIPT.read_text().replace("=/var/backups", f"={root}/var/backups")
        assert f"directory={root}" in script
        for name, text in {**programs, "backup": script, "date": 'echo "$NOW"'}.items():
            (self._bin / name).write_text(f"#!/bin/sh\n{text}\n")
            (self._bin / name).chmod(0o755)

    def run(self, now, **variables):
        variables |= {"NOW": now, "PATH": f"{self._bin}:{os.environ['PATH']}"}
        command = [self._bin / "backup", "node1"]
        return subprocess.run(command, env=os.environ | variables, capture_output=True, check=False)

    def files(self):
        return {each.name for each in self.directory.glob("[!.]*")}

    def findings(self):
        return {each.code for each in host.backups("node1", 0)}


@pytest.mark.parametrize("seed", range(4))
def test_stale_backups_never_displace_current_ones(seed, tmp_path, monkeypatch):
    random = Random(seed)
    timer = Timer(tmp_path, monkeypatch, raftctl=_FAKE_RAFTCTL, sync="")
    timer.directory.mkdir(parents=True)
    (timer.directory / "notes.db").touch()
    kept, current, stale = seed + 1, [], []
    for run in range(40):
        year = 2001 if random.random() < 0.15 else 2030  # sometimes the clock is wrong
        now = f"{year}0101T{run:06}Z"
        outcome = random.choice(["current", "stale"] * 3 + ["failed", "interrupted"])
        done = timer.run(now, OUTCOME=outcome, BACKUPS_KEPT=str(kept))

        if outcome == "current":
            current, stale = [f"{now}.db", *sorted(current, reverse=True)[: kept - 1]], []
        elif outcome == "stale":
            stale = [f"{now}.stale.db"]
        has_failed = outcome in {"failed", "interrupted"}
        assert bool(done.returncode) == (outcome != "current"), done.stderr
        assert timer.files() == {"notes.db", *current, *stale}, (run, outcome)
        expected = {"backup-failed": has_failed, "backup-stale": stale}
        assert timer.findings() == {code for code, holds in expected.items() if holds}
        assert has_failed or not [*timer.directory.glob(".*")]


def test_a_backup_without_a_quorum_is_kept_as_stale_until_the_quorum_returns(tmp_path, monkeypatch):
    with Cluster(2).start() as cluster:
        node, other = cluster["node1"], cluster["node2"]
        options = f'--socket {node.socket} --timeout 12 "$@"'
        raftctl = f"shift 4; exec {sys.executable} -m raftctl {options}"
        timer = Timer(tmp_path, monkeypatch, raftctl=raftctl)

        def saves_a_current_backup(now):
            return timer.run(now, BACKUPS_KEPT="1").returncode == 0 and not timer.findings()

        wait_until(lambda: saves_a_current_backup("1T1Z"), "a current backup")
        other.kill()
        done = timer.run("2T1Z", BACKUPS_KEPT="1")
        assert (done.returncode, b"may be stale" in done.stderr) == (4, True), done.stderr
        assert timer.files() == {"1T1Z.db", "2T1Z.stale.db"}
        assert timer.findings() == {"backup-stale"}
        assert backup.verify(timer.directory / "2T1Z.stale.db").is_marked_stale
        other.start()
        wait_until(lambda: saves_a_current_backup("3T1Z"), "a current backup")
        assert timer.files() == {"3T1Z.db"}
