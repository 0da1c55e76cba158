"""Fixtures for the tests of the socket."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from tests.raftd.varlink.clients import close_all, served
from tests.raftd.varlink.fake_node import FakeNode
from tests.raftd.varlink.handler_calls import Socket


@pytest.fixture
def node() -> FakeNode:
    return FakeNode()


@pytest.fixture
def live_path(tmp_path: Path, node: FakeNode) -> Iterator[Path]:
    """The socket of a server that runs in a thread."""
    path = tmp_path / "raftd.sock"
    with served(path, node):
        yield path


@pytest.fixture
async def path(tmp_path: Path) -> AsyncIterator[Path]:
    """The socket's path, for a test that starts a server. Its clients are closed at the end."""
    yield tmp_path / "raftd.sock"
    close_all()


@pytest.fixture
def socket(node: FakeNode) -> Socket:
    return Socket(node)
