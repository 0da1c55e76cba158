"""Runs raftctl in this process, with or without a terminal, against a fake daemon."""

from __future__ import annotations

import io
import os
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest

from raftctl.cli import main
from raftd.client.blocking import BlockingNetwork
from tests.support import canned
from tests.support.fake_daemon import FakeDaemon, InProcessDaemon
from tests.support.surroundings import surroundings

__all__ = ["surroundings"]

_GOLDEN = Path(__file__).parent / "golden"


class Result(NamedTuple):
    code: int
    out: bytes
    err: str

    @property
    def text(self) -> str:
        return self.out.decode()


class _Output(io.TextIOWrapper):
    """Standard output that may pretend to be a terminal (of COLUMNS columns)."""

    def __init__(self, *, terminal: bool) -> None:
        self.bytes = io.BytesIO()
        self._terminal = terminal
        super().__init__(self.bytes, encoding="utf-8")

    def isatty(self) -> bool:
        return self._terminal


class Raftctl:
    """Runs raftctl with the words of a command line."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self._monkeypatch = monkeypatch

    def __call__(
        self, *words: str | bytes, stdin: bytes = b"", terminal: bool = False, columns: int = 80
    ) -> Result:
        out, err = _Output(terminal=terminal), io.StringIO()
        with self._monkeypatch.context() as patch:
            patch.setenv("COLUMNS", str(columns))
            patch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(stdin)))
            patch.setattr(sys, "stdout", out)
            patch.setattr(sys, "stderr", _Errors(err))
            code = main([os.fsdecode(word) for word in words])
            out.flush()
        return Result(int(code), out.bytes.getvalue(), err.getvalue())


class _Errors(io.TextIOWrapper):
    def __init__(self, text: io.StringIO) -> None:
        super().__init__(io.BytesIO(), encoding="utf-8")
        self._text = text

    def write(self, text: str) -> int:
        return self._text.write(text)


@pytest.fixture
def daemon(tmp_path: Path, surroundings: None) -> Iterator[FakeDaemon]:
    """The only daemon, as node1 of the system."""
    with FakeDaemon(tmp_path / "system" / "node1" / "raftd.sock", canned.answers()) as fake:
        yield fake


@pytest.fixture
def fake_node(
    tmp_path: Path, surroundings: None, monkeypatch: pytest.MonkeyPatch
) -> Iterator[InProcessDaemon]:
    """Like `daemon`, but without a socket or a thread, so that `make test` runs the test."""
    fake = InProcessDaemon(tmp_path / "system" / "node1" / "raftd.sock", canned.answers())
    monkeypatch.setattr(BlockingNetwork, "connect", fake.connect)
    yield fake
    assert fake.errors == []


@pytest.fixture
def raftctl(monkeypatch: pytest.MonkeyPatch) -> Raftctl:
    return Raftctl(monkeypatch)


class Golden:
    def check(self, name: str, text: str, *, columns: int = 80) -> None:
        """`text` must be the content of golden/NAME.txt. RAFTCTL_GOLDEN=write writes the file."""
        file = _GOLDEN / f"{name}.txt"
        if os.environ.get("RAFTCTL_GOLDEN") == "write":
            file.write_text(text)
        assert text == file.read_text()
        assert max(len(line) for line in text.splitlines()) <= columns


@pytest.fixture
def golden() -> Golden:
    return Golden()
