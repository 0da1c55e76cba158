"""Controls a watchdog device through the kernel's API (Documentation/watchdog/watchdog-api.rst).

Opening the device starts its timer, and each write restarts it. Closing it stops the timer only
after a "V". Any other close, such as that of a killed process, restarts the timer once more.
"""

from __future__ import annotations

import errno
import fcntl
import os
import struct
from contextlib import suppress

from raftd.ha.base.plain_files import overwrite
from raftd.ha.fence.drivers import IPMI, UnusableWatchdog, alternative, find

TIMEOUT_S = 5
SHORT_TIMEOUT_S = 3
"""The shortest timeout that iTCO_wdt accepts on most chipsets."""
_GET_SUPPORT, _SET_TIMEOUT, _GET_TIMEOUT = 0x80285700, 0xC0045706, 0x80045707
_MAGIC_CLOSE = 0x100


class Device:
    """A watchdog. `name` is the instance name of raftd-fence@, and `top` prefixes all paths."""

    def __init__(self, name: str, top: str = "") -> None:
        self._name = name
        self._top = top
        self._file: int | None = None
        self._timeout_s = TIMEOUT_S
        self.path = ""
        self.shortest_s = SHORT_TIMEOUT_S
        """The shortest timeout that the device accepts. Opening the device may raise it."""

    def feed(self, timeout_s: int = TIMEOUT_S) -> None:
        """Restart the timer with `timeout_s`, or the shortest timeout. Raises UnusableWatchdog,
        OSError."""
        if self._file is None:
            self._open()
        assert self._file is not None
        if (timeout_s := max(timeout_s, self.shortest_s)) != self._timeout_s:
            self._set_timeout(timeout_s)
        os.write(self._file, b".")

    def disarm(self) -> None:
        assert self._file is not None
        os.write(self._file, b"V")
        os.close(self._file)
        self._file = None

    def reset_host(self) -> None:
        """Reset the host immediately, as softdog does. With a stand-in, this does nothing.

        reboot(2) would first shut down all devices, which can hang, and stops the watchdog.
        """
        # An error must not end the process, because closing the device would feed the watchdog.
        with suppress(UnusableWatchdog, OSError):
            _, is_real = find(self._name, self._top)
            if is_real:
                overwrite(f"{self._top}/proc/sysrq-trigger", b"b")

    def _open(self) -> None:
        self.path, is_real = find(self._name, self._top)
        instead = alternative(self._name)
        try:
            self._file = os.open(self.path, os.O_WRONLY | os.O_NONBLOCK)
        except OSError as error:
            busy = "another program uses it, such as systemd with RuntimeWatchdogSec= or Patroni"
            why = busy if error.errno == errno.EBUSY else error.strerror
            raise UnusableWatchdog(f"cannot open {self.path}: {why}; {instead}") from None
        if not is_real:
            self.shortest_s = TIMEOUT_S
        elif problem := self._set_up():
            self.disarm()
            raise UnusableWatchdog(f"{self.path} {problem}: {instead}")

    def _set_up(self) -> str:
        """Find the shortest timeout. Return what is wrong with the device, if anything."""
        assert self._file is not None
        try:
            about = fcntl.ioctl(self._file, _GET_SUPPORT, bytes(40))
            options, _, identity = struct.unpack("II32s", about)
            # IPMI's driver requires the "V" too, but does not advertise that.
            if not options & _MAGIC_CLOSE and (self._name, identity[:5]) != (IPMI, b"IPMI\0"):
                return "does not support magic close, so it would stop if this process were killed"
            seconds = self._set_timeout(TIMEOUT_S)
        except OSError as error:
            return f"rejects a timeout of {TIMEOUT_S} s ({error.strerror})"
        if not 0 < seconds <= TIMEOUT_S:
            return f"has a timeout of {seconds} s, not {TIMEOUT_S}"
        shorter = range(SHORT_TIMEOUT_S, TIMEOUT_S)
        self.shortest_s = next(filter(self._accepts, shorter), TIMEOUT_S)
        return ""

    def _accepts(self, timeout_s: int) -> bool:
        with suppress(OSError):
            return self._set_timeout(timeout_s) == timeout_s
        return False

    def _set_timeout(self, timeout_s: int) -> int:
        """Return the timeout in effect, which the driver may have rounded. Raises OSError."""
        assert self._file is not None
        fcntl.ioctl(self._file, _SET_TIMEOUT, struct.pack("i", timeout_s))
        self._timeout_s = timeout_s
        return int(struct.unpack("i", fcntl.ioctl(self._file, _GET_TIMEOUT, bytes(4)))[0])
