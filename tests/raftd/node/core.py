"""A `Core` for tests of one part, with only what that part needs."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import trio
from trio.lowlevel import ParkingLot

from raftd.node.clock import Clock
from raftd.node.core import Core, NodeSettings
from raftd.node.health import Health
from raftd.raft.state import Settings
from raftd.scheduler.scheduler import Scheduler


def core(scheduler: Scheduler, *, state: Any = None, disk: Any = None, machine: Any = None) -> Core:
    raft: Any = SimpleNamespace(
        state=state, changed=lambda: None, set_may_lead=bool, set_reluctant=bool
    )
    disk = disk or SimpleNamespace()
    disk.standing = SimpleNamespace(drained=False)
    return Core(
        raft,
        state,
        disk,
        machine,
        trio.Semaphore(1, max_value=1),
        scheduler,
        NodeSettings(Settings()),
        Health(raft, disk, 1, 1.0),
        lambda: 0.0,
        Clock(lambda: 0.0),
        ParkingLot(),
        ParkingLot(),
    )
