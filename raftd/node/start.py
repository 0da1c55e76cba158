"""`open_data` opens a node's disk and state machine, and makes them consistent."""

from __future__ import annotations

import logging
from collections.abc import Callable
from contextlib import ExitStack
from typing import TypeVar

from raftd.node.applying import restoring
from raftd.state_machine.state_machine import StateMachine
from raftd.storage.disk import Disk

Machine = TypeVar("Machine", bound=StateMachine)
log = logging.getLogger("raftd.storage")


def open_data(
    open_disk: Callable[..., Disk], open_machine: Callable[[], Machine], on_failure: ExitStack
) -> tuple[Disk, Machine]:
    """Open the disk and the state machine, and restore the snapshot if the state is older.

    Afterwards the state includes the snapshot, and nothing that is missing from the log.
    `open_disk` is `Disk.open` with all arguments bound except `last_applied`. The machine is opened
    only after the directory is locked. `on_failure` collects what must be closed if this raises.
    """
    machines: list[Machine] = []

    def last_applied() -> int:
        machines.append(open_machine())
        on_failure.callback(machines[0].close)
        return machines[0].last_applied

    locked = on_failure.enter_context(ExitStack())  # the directory is unlocked last
    disk = open_disk(last_applied=last_applied)
    locked.callback(disk.close, clean=False)
    for note in disk.notes:
        log.log(logging.INFO if disk.identity.starts == 1 else logging.WARNING, "%s", note)
    (machine,) = machines
    if disk.snapshot_file and machine.last_applied < disk.snapshot.last_included_index:
        restoring.restore(machine, disk.snapshot_file, disk.snapshot.last_included_index)
    return disk, machine
