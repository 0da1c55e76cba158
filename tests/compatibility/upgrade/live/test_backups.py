"""`raftctl snapshot save` between this release and the previous one, with and without a quorum."""

import json

import pytest

from tests.compatibility.upgrade.history import PREVIOUS
from tests.compatibility.upgrade.releases import (
    CURRENT,
    attempt,
    raftctl,
)
from tests.compatibility.upgrade.scenarios import cluster_of
from tests.support.waiting import wait_until


@pytest.mark.parametrize("old_part", ["command", "daemon"])
def test_save_works_across_releases(old_part, tmp_path):
    command = PREVIOUS if old_part == "command" else CURRENT
    daemon = PREVIOUS if old_part == "daemon" else CURRENT
    with cluster_of(daemon, 2).start() as cluster:
        node, file = cluster["node1"], tmp_path / "backup"

        def save(*options):
            file.unlink(missing_ok=True)
            words = ("--timeout", "12", "-o", "json", "snapshot", "save", str(file), *options)
            done = attempt(command, node, "-m", "raftctl", *words)
            saved = json.loads(done.stdout)
            fails = command == CURRENT and saved["stale"] and not options
            assert done.returncode == (4 if fails else 0), done.stderr
            assert saved.get("stale", False) == ("may be stale" in done.stderr)
            return saved

        put = json.loads(raftctl(daemon, cluster["node2"], "-o json kv put a 1"))
        saved = wait_until(lambda: not (each := save()).get("stale") and each, "a current backup")
        assert saved["last_included_index"] >= put["revision"]
        assert save("--newest").get("stale", True)
        cluster["node2"].kill()
        assert save().get("stale", True)
        if daemon == CURRENT:
            assert "may lack acknowledged writes" in node.log
