"""A fake boot clock, and the calls and replies about leases that a fake daemon exchanges."""

from __future__ import annotations

from typing import Any

import pytest

from raftd.client import leases
from tests.support.fake_daemon import FakeDaemon


class Clock:
    """CLOCK_BOOTTIME."""

    def __init__(self) -> None:
        self.now = 1000.0


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    clock = Clock()
    monkeypatch.setattr(leases, "boot_time", lambda: clock.now)
    return clock


def held(until: float, ttl: float = 15, lease: int = 8) -> dict[str, Any]:
    return {"lease": lease, "ttl_ms": int(ttl * 1000), "until_ms": int(until * 1000)}


def asked(daemon: FakeDaemon, method: str) -> list[dict[str, Any]]:
    """Without the time limits."""
    return [
        {name: value for name, value in call.items() if name != "timeout_ms"}
        for call in daemon.asked(method)
    ]
