"""Data directories for the tests."""

from __future__ import annotations

import shutil
from collections.abc import Mapping
from pathlib import Path

import pytest

from raftd.offline import stopped
from raftd.transport import occupants
from tests.raftd.offline.node import fill


@pytest.fixture(autouse=True)
def _small_segments(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each new log begins with a segment full of zeros."""
    monkeypatch.setattr(stopped, "_SEGMENT_BYTES", 1 << 20)


@pytest.fixture(autouse=True)
def running_nodes(monkeypatch: pytest.MonkeyPatch) -> set[str]:
    """The names of the old nodes that respond. No test here connects to their addresses."""
    names: set[str] = set()

    async def find(addresses: Mapping[str, str]) -> set[str]:
        return {name for name in names if addresses.get(name)}

    monkeypatch.setattr(occupants, "running_nodes", find)
    return names


@pytest.fixture(scope="session")
def original_directory(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("original") / "n1"
    fill(path)
    return path


@pytest.fixture
def directory(original_directory: Path, tmp_path: Path) -> Path:
    """The data directory of n1, which was stopped cleanly."""
    shutil.copytree(original_directory, tmp_path / "n1")
    return tmp_path / "n1"


@pytest.fixture
def damaged(directory: Path) -> Path:
    """The same with a changed bit in the second segment of the log."""
    second = sorted((directory / "wal").iterdir())[1]
    data = bytearray(second.read_bytes())
    data[900] ^= 1
    second.write_bytes(data)
    return directory
