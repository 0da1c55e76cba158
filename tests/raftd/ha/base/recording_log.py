"""A journal that keeps its lines in memory."""

from __future__ import annotations

import pytest

from raftd.ha.base import log


class RecordingLog(log.Log):
    """Writes to `lines` without a thread."""

    def __init__(self):
        super().__init__(-1)
        self.lines, self.is_blocked = [], False

    def submit(self, work):
        self._backlog.append(work)
        while self._backlog and not self.is_blocked:
            self._backlog.pop(0)()

    def _write(self, data):
        self.lines += data.decode().splitlines()


@pytest.fixture
def flag(tmp_path, monkeypatch):
    monkeypatch.setattr(log, "DEBUG_FLAG", str(tmp_path / "debug"))
    return tmp_path / "debug"
