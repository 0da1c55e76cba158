"""The node can open its own files even if clients use up all others."""

from __future__ import annotations

import os
import resource
from errno import EMFILE, ENFILE, ENOENT
from pathlib import Path

import pytest

from raftd import open_files
from raftd.open_files import RESERVE, from_reserve, limit, with_retries
from tests.support.scarce_files import none_left


def test_the_reserve_is_used_when_no_other_file_is_left(tmp_path: Path) -> None:
    with none_left():
        before = resource.getrlimit(resource.RLIMIT_NOFILE)
        with pytest.raises(OSError, match="Too many open files"):
            os.open(tmp_path, os.O_RDONLY)
        handles = [from_reserve(os.open, tmp_path, os.O_RDONLY) for _ in range(RESERVE)]
        with pytest.raises(OSError, match="Too many open files"):
            from_reserve(os.open, tmp_path, os.O_RDONLY)
        assert resource.getrlimit(resource.RLIMIT_NOFILE) == before
        for handle in handles:
            os.close(handle)


@pytest.mark.system
def test_opening_waits_until_a_file_is_free(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """First the process has no file left, then the whole system."""
    monkeypatch.setattr(open_files, "RETRY_INTERVAL", 0)
    failures = [EMFILE, EMFILE, ENFILE, ENFILE]

    def opening(name: str) -> str:
        if failures:
            number = failures.pop(0)
            raise OSError(number, os.strerror(number), name)
        return name

    assert with_retries(opening, "a") == "a"
    assert caplog.messages == [
        "waiting for a free file descriptor: [Errno 24] Too many open files: 'a'"
    ]
    failures = [ENOENT]
    with pytest.raises(FileNotFoundError):
        with_retries(opening, "a")


@pytest.mark.parametrize(
    ("hard", "soft"), [(200, 168), (2048, 2016), (524288, 2048), (resource.RLIM_INFINITY, 2048)]
)
def test_connections_cannot_use_all_files(
    hard: int, soft: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A service manager may allow far more files than there is memory for connections."""
    limits: list[tuple[int, int]] = []
    monkeypatch.setattr(resource, "getrlimit", lambda _: (hard, hard))
    monkeypatch.setattr(resource, "setrlimit", lambda _, limit: limits.append(limit))
    assert limit(2048) == soft
    assert limits == [(soft, hard)]
