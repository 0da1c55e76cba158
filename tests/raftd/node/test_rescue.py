"""A backup works directly after files were deleted, before anything else has noticed that."""

from __future__ import annotations

import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest
from trio.testing import MockClock

from tests.raftd.node.cluster import running


@pytest.mark.parametrize("deleted", ["", pytest.param("snapshots", marks=pytest.mark.long)])
@pytest.mark.parametrize("snapshot", ["none", "old", "current"])
@pytest.mark.parametrize("takes_first", [True, False])
async def test_a_backup_rescues_the_keys_of_a_deleted_directory(
    autojump_clock: MockClock, tmp_path: Path, deleted: str, snapshot: str, takes_first: bool
) -> None:
    async with running(tmp_path, 1) as cluster:
        host = await cluster.leader()
        if snapshot == "old":
            await host.node.take_snapshot()
        await host.put("last", "write")
        if snapshot == "current":
            await host.node.take_snapshot()
        shutil.rmtree(host.directory / deleted)
        if takes_first:
            assert (await host.node.take_snapshot()).why_not_stored
        async with host.node.state(None) as saved:
            (tmp_path / "rescue").write_bytes(await saved.read(0, saved.info.size))
    with closing(sqlite3.connect(tmp_path / "rescue")) as connection:
        assert (b"last",) in connection.execute("SELECT key FROM items").fetchall()
