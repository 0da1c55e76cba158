"""The program /usr/lib/raftd/address, which the service raftd-address@NAME runs.

    address keep NAME      assigns the address to this host until the program is stopped
    address remove NAME    removes the address, if `keep` has added it

`keep` removes the address when it exits. If it is killed, systemd runs `remove` (ExecStopPost=). If
that also fails, the kernel removes the address when its lifetime ends. `keep` also removes it when
the lease of its agent is about to expire, but keeps running: see maintainer.py.

/run/raftd-address/IP tells the agent the MAC address of each other device that uses the address.
"""

from __future__ import annotations

import _signal as signal  # type: ignore[import-not-found]
import os
import select
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress

from raftd.ha.address.deadline import deadline
from raftd.ha.address.errors import FAILED, OK, USAGE, AddressError
from raftd.ha.address.interface import choose, withdraw
from raftd.ha.address.kernel import Changes, Kernel
from raftd.ha.address.maintainer import RENEWAL_S, AddressMaintainer
from raftd.ha.address.name import parse
from raftd.ha.address.neighbours import Neighbours
from raftd.ha.base.log import Log
from raftd.ha.base.notifier import Notifier
from raftd.memory_lock import lock_memory

DIRECTORY = "/run/raftd-address"
_ERROR, _WARNING = "<3>", "<4>"  # journald reads the priority from this prefix: sd-daemon(3)
_FLUSH_S = 0.5
_WATCHDOG_S = 30
"""The longest timeout of systemd's watchdog, which replaces a frozen process before the kernel
removes its address. The unit file sets none, because a process of an earlier release may run."""
_WATCHDOG_LEAD_S = 0.5


def main(argv: Sequence[str]) -> int:
    """Run the program and return its exit status. The journal receives its standard error."""
    log = Log(2)
    # Agents of earlier releases call `remove` in their own process, and do not expect a thread.
    write: Callable[[str], None] = log.write if "keep" in argv else _print
    try:
        match argv:
            case ["keep", name]:
                _keep(name, lambda text: write(_WARNING + text), log.debug)
            case ["remove", name]:
                withdraw(name)
            case _:
                write("usage: address keep|remove 192.0.2.10/24[/eth1]")
                return USAGE
    except AddressError as problem:
        write(f"{_ERROR}{problem}")
        return problem.code
    except OSError as error:
        write(f"{_ERROR}cannot {argv[0]} the address: {error.strerror}")
        return FAILED
    finally:
        log.join(_FLUSH_S)
    return OK


def _keep(name: str, warn: Callable[[str], None], debug: Callable[[str, str], None]) -> None:
    """Maintain the address until the process is stopped. Raises AddressError."""
    wanted = parse(name)
    kernel, changes, neighbours = Kernel(), Changes(), Neighbours(wanted.ip)
    maintainer = AddressMaintainer(
        lambda: choose(wanted, kernel),
        kernel,
        neighbours,
        warn,
        lambda: deadline(name) - _now(),
        debug,
    )
    if warning := lock_memory():
        warn(warning)
    signal.signal(signal.SIGTERM, _exit_once)
    try:
        try:
            _run(name, maintainer, changes, neighbours)
        finally:
            _ignore_sigterm()
    finally:  # no signal can interrupt this block
        Kernel().remove(*maintainer.place)  # a new socket: a signal can interrupt a request
        withdraw(name)  # a killed process may have left the address elsewhere
        _report_conflicts(str(wanted.ip), ())
        debug(f"removed {wanted.ip}: the process is exiting", "")


def _run(
    name: str, maintainer: AddressMaintainer, changes: Changes, neighbours: Neighbours
) -> None:
    """Take turns forever. Nothing here may wait for a disk, systemd or journald."""
    ip, notifier = str(maintainer.place.ip), Notifier()
    sources = [changes.fileno(), neighbours.fileno()]
    reported = notified = events = None
    while True:
        due = maintainer.turn(now := _now(), has_events=bool(events))
        link = maintainer.link if maintainer.is_added else None
        state = (link, maintainer.expires, maintainer.is_added or now // RENEWAL_S)
        if state != notified:
            if not maintainer.is_added:
                with suppress(OSError):
                    withdraw(name)  # also what a killed process has left
            status = f"is on {link.name}\nREADY=1" if link else "is withdrawn"
            timeout_us = int(min(_WATCHDOG_S, maintainer.expires - now - _WATCHDOG_LEAD_S) * 1e6)
            notifier.send(f"STATUS={ip} {status}\nWATCHDOG_USEC={timeout_us}\nWATCHDOG=1")
            notified = state
        if (conflicts := sorted(maintainer.conflicts)) != reported:
            _report_conflicts(ip, reported := conflicts)
        events, _, _ = select.select(sources, [], [], max(0, due - _now()))
        if events:
            changes.forget()


def _exit_once(*_: object) -> None:
    _ignore_sigterm()  # the agent and systemd may both send it
    sys.exit()


def _ignore_sigterm() -> None:
    signal.signal(signal.SIGTERM, lambda *_: None)


def _now() -> float:
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def _report_conflicts(ip: str, conflicts: Sequence[bytes]) -> None:
    with suppress(OSError):
        if not conflicts:
            os.unlink(f"{DIRECTORY}/{ip}")  # noqa: PTH108
            return
        with open(f"{DIRECTORY}/{ip}", "w") as file:  # noqa: PTH123
            file.writelines(f"{mac.hex(':')}\n" for mac in conflicts)


def _print(line: str) -> None:
    print(line, file=sys.stderr, flush=True)
