"""The watchdog daemon /usr/lib/raftd/fence DEVICE, which the service raftd-fence@DEVICE runs.

After SIGTERM, it keeps running until no fenced set is left, and then disarms the watchdog. If it
exits in any other way, the watchdog resets the host unless a new process starts in time.
"""

from __future__ import annotations

import os
import signal
import sys
import threading
import time
from collections.abc import Sequence
from contextlib import suppress
from queue import SimpleQueue

from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.notify import notify
from raftd.ha.fence.device import Device
from raftd.ha.fence.drivers import UnusableWatchdog, load
from raftd.ha.fence.feeder import TURN_S, WatchdogFeeder
from raftd.ha.fence.files import WatchdogFiles

DEVICE_S = 10.0
"""How long to wait for the device, which may appear late during boot."""
_STOP = {signal.SIGTERM, signal.SIGINT}
_STACK_BYTES = 256 << 10


def main(argv: Sequence[str], top: str = "") -> int:
    """Run the daemon and return its exit status. The journal receives its standard error."""
    if len(argv) != 1:
        print("usage: fence watchdog0|softdog|ipmi_watchdog", file=sys.stderr)
        return ExitCode.USAGE
    signal.pthread_sigmask(signal.SIG_BLOCK, _STOP)
    try:
        try:
            files = WatchdogFiles(top)
        except (BlockingIOError, PermissionError):
            raise UnusableWatchdog(
                "another raftd-fence@ service is running: use only one per host"
            ) from None
        load(argv[0], top)
        _run(Device(argv[0], top), files)
    except UnusableWatchdog as problem:
        print(f"<3>{problem}", file=sys.stderr)
        return problem.code
    except (OSError, ValueError) as error:
        print(f"<3>cannot feed the watchdog: {error}", file=sys.stderr)
        return ExitCode.FAILED
    return ExitCode.OK


def _run(device: Device, files: WatchdogFiles) -> None:
    feeder = WatchdogFeeder(device, files, lambda: time.clock_gettime(time.CLOCK_BOOTTIME))
    _begin(feeder)
    changes: SimpleQueue[frozenset[str]] = SimpleQueue()
    threading.stack_size(_STACK_BYTES)
    threading.Thread(target=_record_resets, args=(changes, files), daemon=True).start()
    _avoid_delays()
    with suppress(OSError):
        notify(f"READY=1\nSTATUS=feeding the watchdog {device.path}", TURN_S)
    must_end, late = False, frozenset[str]()
    while feeder.turn(must_end=must_end):
        if feeder.late != late:
            changes.put(late := feeder.late)
        # If the process is frozen past the timeout, sigtimedwait reports a signal that never came.
        time.sleep(TURN_S)
        must_end = bool(signal.sigpending() & _STOP)  # they are blocked, so they stay pending


def _begin(feeder: WatchdogFeeder) -> None:
    """Run the first turn, which opens the device. Retry for DEVICE_S if the device is missing."""
    give_up_at = time.monotonic() + DEVICE_S
    while True:
        try:
            feeder.turn(must_end=False)
        except UnusableWatchdog as problem:
            if problem.code != ExitCode.NOT_FOUND or time.monotonic() > give_up_at:
                raise
            time.sleep(TURN_S)
        else:
            return


def _avoid_delays() -> None:
    """Request real-time scheduling and lock memory, so that CPU or disk load causes no reset.

    A container may forbid both."""
    with suppress(OSError):
        os.sched_setscheduler(0, os.SCHED_RR, os.sched_param(1))
    with suppress(ImportError):
        from raftd.memory_lock import lock_memory  # noqa: PLC0415 - after the first feed

        def lock() -> None:
            if warning := lock_memory():
                os.write(2, f"<4>{warning}\n".encode())

        threading.Thread(target=lock, daemon=True).start()  # it waits for the disk


def _record_resets(changes: SimpleQueue[frozenset[str]], files: WatchdogFiles) -> None:
    """Record and log imminent resets. Runs in its own thread: the journal and the disk may hang."""
    before = frozenset[str]()
    while True:
        late = changes.get()
        names = " and ".join(sorted(late))
        line = f"<2>{names} has not stopped: the watchdog is about to reset this host"
        with suppress(OSError):
            files.record_reset(late - before, before - late)
        with suppress(OSError):
            print(line if late else "<4>the reset has been averted", file=sys.stderr, flush=True)
        before = late
