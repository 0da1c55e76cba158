"""The program /usr/lib/raftd/address, which the service raftd-address@NAME runs.

    address keep NAME      assigns the address to this host until the program is stopped
    address remove NAME    removes the address, if `keep` has added it

`keep` removes the address when it exits. If it is killed, systemd runs `remove` (ExecStopPost=). If
that also fails, the kernel removes the address when its lifetime ends. `keep` also removes it when
the lease of its agent is about to expire, but keeps running: see maintainer.py.

/run/raftd-address/IP tells the agent the MAC address of each other device that uses the address.

Because `keep` stays active, the address can return without a restart of the services that are bound
to it. It is a separate process so that it can remove the address while the agent is frozen. The
cost is that each address delays a takeover by about 0.1 s.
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
from raftd.ha.address.kernel import Changes, Kernel, Link
from raftd.ha.address.maintainer import RENEWAL_S, AddressMaintainer
from raftd.ha.address.name import parse
from raftd.ha.address.neighbours import Neighbours
from raftd.ha.base.log import Log
from raftd.ha.base.notifier import Notifier
from raftd.memory_lock import lock_memory

DIRECTORY = "/run/raftd-address"
_ERROR, _WARNING = "<3>", "<4>"  # journald reads the priority from this prefix: sd-daemon(3)
_FLUSH_S = 0.5
"""How long the exiting process waits for its log messages to be written."""
_WATCHDOG_S = 30
"""The longest timeout of systemd's watchdog, which replaces a frozen process before the kernel
removes its address."""
_WATCHDOG_LEAD_S = 0.5
"""systemd's watchdog fires at least this long before the kernel removes the address."""


def main(argv: Sequence[str]) -> int:
    """Run the program and return its exit status. The journal receives its standard error."""
    log = Log(2)  # `keep` must never wait for journald.
    try:
        match argv:
            case ["keep", name]:
                _keep(name, lambda text: log.write(_WARNING + text), log.debug)
            case ["remove", name]:
                withdraw(name)
            case _:
                log.write("usage: address keep|remove 192.0.2.10/24[/eth1]")
                return USAGE
    except AddressError as problem:
        log.write(f"{_ERROR}{problem}")
        return problem.code
    except OSError as error:
        log.write(f"{_ERROR}cannot {argv[0]} the address: {error.strerror}")
        return FAILED
    finally:
        log.join(_FLUSH_S)
    return OK


def _keep(name: str, warn: Callable[[str], None], debug: Callable[[str, str], None]) -> None:
    """Maintain the address until SIGTERM or an error, and then remove it.

    This never returns. It raises SystemExit after SIGTERM, or else AddressError or OSError."""
    wanted = parse(name)
    kernel = Kernel()
    changes = Changes()
    neighbours = Neighbours(wanted.ip)
    maintainer = AddressMaintainer(
        choose=lambda: choose(wanted, kernel),
        kernel=kernel,
        neighbours=neighbours,
        warn=warn,
        time_left=lambda: deadline(name) - _now(),
        debug=debug,
    )
    if warning := lock_memory():
        warn(warning)
    signal.signal(signal.SIGTERM, _exit_once)
    # No signal may interrupt the removal in the outer `finally`, so the inner one ignores SIGTERM.
    # If SIGTERM interrupts the inner `finally` first, `_exit_once` does the same.
    try:
        try:
            _run(name, maintainer, changes, neighbours)
        finally:
            _ignore_sigterm()
    finally:
        # This needs a new socket, because the signal may have interrupted a request on the old one.
        Kernel().remove(*maintainer.place)
        withdraw(name)  # A killed process may have left the address elsewhere.
        _report_conflicts(str(wanted.ip), ())
        debug(f"removed {wanted.ip}: the process is exiting", "")


def _run(
    name: str, maintainer: AddressMaintainer, changes: Changes, neighbours: Neighbours
) -> None:
    """Call the maintainer forever, and report its state to systemd and its conflicts to the agent.

    Nothing here may wait for a disk, systemd or journald, because that could delay the removal of
    the address at its deadline."""
    ip = str(maintainer.place.ip)
    notifier = Notifier()
    event_sources = [changes.fileno(), neighbours.fileno()]
    has_events = False
    notified_state = None
    reported_conflicts = None
    while True:
        now = _now()
        next_turn = maintainer.turn(now, has_events=has_events)

        # Each notification also feeds systemd's watchdog, so the state must change regularly.
        # While the address is added, each renewal changes `expires`. Otherwise `period` changes.
        if maintainer.is_added:
            link = maintainer.link
            period = None
        else:
            link = None
            period = now // RENEWAL_S
        state = (link, maintainer.expires, period)
        if state != notified_state:
            if not maintainer.is_added:
                with suppress(OSError):
                    withdraw(name)  # The deadline also applies to what a killed process has left.
            notifier.send(_notification(ip, link, lifetime_s=maintainer.expires - now))
            notified_state = state

        conflicts = sorted(maintainer.conflicts)
        if conflicts != reported_conflicts:
            _report_conflicts(ip, conflicts)
            reported_conflicts = conflicts

        timeout_s = max(0, next_turn - _now())
        readable, _, _ = select.select(event_sources, [], [], timeout_s)
        has_events = bool(readable)
        if has_events:
            changes.forget()


def _notification(ip: str, link: Link | None, lifetime_s: float) -> str:
    """Return the sd_notify(3) message that reports the status, and sets and feeds the watchdog.

    `link` is None unless the address is on an interface that is up. `lifetime_s` is the time until
    the kernel removes the address."""
    if link is None:
        lines = [f"STATUS={ip} is withdrawn"]
    else:
        lines = [f"STATUS={ip} is on {link.name}", "READY=1"]
    timeout_s = min(_WATCHDOG_S, lifetime_s - _WATCHDOG_LEAD_S)
    lines.append(f"WATCHDOG_USEC={int(timeout_s * 1e6)}")
    lines.append("WATCHDOG=1")
    return "\n".join(lines)


def _exit_once(*_: object) -> None:
    """Handle the first SIGTERM by raising SystemExit, so that `_keep` removes the address."""
    # The agent and systemd may both send the signal. The second must not interrupt the removal.
    _ignore_sigterm()
    sys.exit()


def _ignore_sigterm() -> None:
    signal.signal(signal.SIGTERM, lambda *_: None)


def _now() -> float:
    """Return the seconds since boot, including any suspension. Deadlines use the same clock."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def _report_conflicts(ip: str, conflicts: Sequence[bytes]) -> None:
    """Write the MAC addresses of the other devices that use `ip` to a file for the agent.

    The file is deleted if there are none. Errors are ignored."""
    path = f"{DIRECTORY}/{ip}"
    with suppress(OSError):
        if not conflicts:
            os.unlink(path)  # noqa: PTH108
            return
        with open(path, "w") as file:  # noqa: PTH123
            file.writelines(f"{mac.hex(':')}\n" for mac in conflicts)
