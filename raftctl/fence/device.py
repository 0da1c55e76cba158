"""`Device`: a watchdog, through the API of the kernel's Documentation/watchdog/watchdog-api.rst.

Opening the device starts its timer, and each write starts that again. Closing it stops the timer
only after a "V". For tests, a FIFO in /dev may stand in for it.
"""

# ruff: noqa: PTH116 - pathlib takes long to import

from __future__ import annotations

import errno
import fcntl
import os
import stat
import struct

from raftctl.exit_codes import ExitCode
from raftctl.plain_files import names_in, text_of

TIMEOUT_S = 5
_GET_SUPPORT, _SET_TIMEOUT, _GET_TIMEOUT = 0x80285700, 0xC0045706, 0x80045707
_MAGIC_CLOSE = 0x100
_CLASS = "/sys/class/watchdog"
_INSTEAD = "use another device, or raftd-fence@softdog"


class Unfit(Exception):
    """Why the device cannot be used. The program ends with `code`, and is not started again."""

    def __init__(self, sentence: str, code: ExitCode = ExitCode.REFUSED) -> None:
        super().__init__(sentence)
        self.code = code


class Device:
    """`name` is that of a file in /dev, or "softdog". All paths begin with `top`."""

    def __init__(self, name: str, top: str = "") -> None:
        self._name = name
        self._top = top
        self._file: int | None = None
        self.path = ""

    def feed(self) -> None:
        """Raises Unfit, OSError."""
        if self._file is None:
            self._open()
        assert self._file is not None
        os.write(self._file, b".")

    def disarm(self) -> None:
        assert self._file is not None
        os.write(self._file, b"V")
        os.close(self._file)
        self._file = None

    def _open(self) -> None:
        name = self._softdog() if self._name == "softdog" else self._name
        self.path = path = f"{self._top}/dev/{name}"
        try:
            status = os.stat(path)
            if not (is_stand_in := stat.S_ISFIFO(status.st_mode)):
                self._check_before_opening(status)
            self._file = os.open(path, os.O_WRONLY | os.O_NONBLOCK)
        except FileNotFoundError:
            raise Unfit(f"there is no {path}: {_INSTEAD}", ExitCode.NOT_FOUND) from None
        except OSError as error:
            owner = ", such as systemd with RuntimeWatchdogSec= or Patroni"
            why = (
                f"another program uses it{owner}" if error.errno == errno.EBUSY else error.strerror
            )
            raise Unfit(f"cannot open {path}: {why}; {_INSTEAD}") from None
        if not is_stand_in and (problem := _set_up(self._file)):
            self.disarm()
            raise Unfit(f"{path} {problem}: {_INSTEAD}")

    def _softdog(self) -> str:
        for name in names_in(directory := f"{self._top}{_CLASS}"):
            if text_of(f"{directory}/{name}/identity").strip() == "Software Watchdog":
                return name
        raise Unfit("softdog is not loaded: `modprobe softdog` says why", ExitCode.NOT_FOUND)

    def _check_before_opening(self, status: os.stat_result) -> None:
        number = f"{os.major(status.st_rdev)}:{os.minor(status.st_rdev)}"
        nowayout = text_of(f"{self._top}/sys/dev/char/{number}/nowayout").strip()
        if not stat.S_ISCHR(status.st_mode) or not nowayout:
            raise Unfit(f"{self.path} is not in {_CLASS}: name a device there, such as watchdog0")
        if nowayout != "0":
            raise Unfit(f"{self.path} can never be disarmed (nowayout): {_INSTEAD}")


def _set_up(file: int) -> str:
    """Returns what is wrong with the device, if anything."""
    try:
        (options,) = struct.unpack_from("I", fcntl.ioctl(file, _GET_SUPPORT, bytes(40)))
        if not options & _MAGIC_CLOSE:
            return "would stop if this process were killed"
        fcntl.ioctl(file, _SET_TIMEOUT, struct.pack("i", TIMEOUT_S))
        (seconds,) = struct.unpack("i", fcntl.ioctl(file, _GET_TIMEOUT, bytes(4)))
    except OSError as error:
        return f"refuses a timeout of {TIMEOUT_S} s ({error.strerror})"
    return "" if 0 < seconds <= TIMEOUT_S else f"has a timeout of {seconds} s, not {TIMEOUT_S}"
