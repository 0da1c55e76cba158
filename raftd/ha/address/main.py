"""The program /usr/lib/raftd/address, which the service raftd-address@NAME runs.

    address keep NAME      assigns the address to this host until the program is stopped
    address remove NAME    removes the address, if `keep` has added it

`keep` removes the address when it exits. If it is killed, systemd runs `remove` (ExecStopPost=). If
that also fails, the kernel removes the address (LIFETIME_S). `keep` also removes the address when
the lease of its agent is about to expire, but keeps running: see maintainer.py.

/run/raftd-address/IP tells the agent the MAC address of each other device that uses the address.
"""

from __future__ import annotations

import select
import signal
import sys
import time
from collections.abc import Sequence
from contextlib import suppress

from raftd.ha.address.deadline import deadline
from raftd.ha.address.errors import AddressError
from raftd.ha.address.interface import choose, withdraw
from raftd.ha.address.kernel import Kernel
from raftd.ha.address.maintainer import AddressMaintainer
from raftd.ha.address.name import parse
from raftd.ha.address.neighbours import Neighbours
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.notify import notify

_ERROR, _WARNING = 3, 4
_NOTIFY_S = 0.01
_WATCHDOG_S = 30
"""systemd replaces a frozen process before the kernel removes the address that it should renew.
The unit file does not set this, because a process of an earlier release may still be running."""


def main(argv: Sequence[str]) -> int:
    """Run the program and return its exit status. The journal receives its standard error."""
    match argv:
        case ["keep", name]:
            action = _keep
        case ["remove", name]:
            action = withdraw
        case _:
            print("usage: address keep|remove 192.0.2.10/24[/eth1]", file=sys.stderr)
            return ExitCode.USAGE
    try:
        action(name)
    except AddressError as problem:
        _log(_ERROR, str(problem))
        return problem.code
    except OSError as error:
        _log(_ERROR, f"cannot {argv[0]} the address: {error.strerror}")
        return ExitCode.FAILED
    return ExitCode.OK


def _keep(name: str) -> None:
    """Maintain the address until the process is stopped. Raises AddressError."""
    wanted = parse(name)
    kernel = Kernel()
    neighbours = Neighbours(wanted.ip)
    maintainer = AddressMaintainer(
        lambda: choose(wanted, kernel),
        kernel,
        neighbours,
        warn=lambda text: _log(_WARNING, text),
        time_left=lambda: deadline(name) - _now(),
    )
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    try:
        due = maintainer.turn(_now())
        told = notified = None
        while True:
            link = maintainer.link if maintainer.is_added else None
            if (state := (link, _now() // (_WATCHDOG_S / 3))) != notified:
                status = f"is on {link.name}\nREADY=1" if link else "is withdrawn"
                watchdog = f"WATCHDOG_USEC={_WATCHDOG_S * 10**6}\nWATCHDOG=1"
                with suppress(TimeoutError):  # a hung systemd must not delay the removal
                    notify(f"STATUS={wanted.ip} {status}\n{watchdog}", _NOTIFY_S)
                    notified = state
            if (rivals := sorted(maintainer.rivals)) != told:
                _report_rivals(str(wanted.ip), told := rivals)
            patience = max(0, due - _now())
            news, _, _ = select.select([kernel.fileno(), neighbours.fileno()], [], [], patience)
            if news:
                kernel.forget_changes()
            due = maintainer.turn(_now(), has_news=bool(news))
    finally:
        Kernel().remove(*maintainer.place)  # a new socket: a signal can interrupt a request
        withdraw(name)


def _now() -> float:
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def _report_rivals(ip: str, rivals: Sequence[bytes]) -> None:
    with suppress(OSError), open(f"/run/raftd-address/{ip}", "w") as file:  # noqa: PTH123
        file.writelines(f"{mac.hex(':')}\n" for mac in rivals)


def _log(priority: int, text: str) -> None:
    """Log a message. journald reads the priority from the prefix (sd-daemon(3))."""
    print(f"<{priority}>{text}", file=sys.stderr, flush=True)
