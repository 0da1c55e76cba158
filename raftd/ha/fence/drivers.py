"""Finds the device file for the name in raftd-fence@NAME, and checks it without opening it.

NAME is a file in /dev, or one of the kernel modules `softdog` and `ipmi_watchdog`. Opening a
watchdog starts its timer, so everything that sysfs can tell is checked here first.
"""

# ruff: noqa: PTH110, PTH116 - pathlib is slow to import

from __future__ import annotations

import os
import stat

from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.plain_files import names_in, text_of

SOFTDOG, IPMI = "softdog", "ipmi_watchdog"
_CLASS = "/sys/class/watchdog"


class UnusableWatchdog(Exception):
    """The device cannot be used. The program exits with `code`, and is not restarted."""

    def __init__(self, message: str, code: ExitCode = ExitCode.REFUSED) -> None:
        super().__init__(message)
        self.code = code


def alternative(name: str) -> str:
    """Return the advice for an administrator who cannot use the device `name`."""
    if name == SOFTDOG:
        return "use a hardware watchdog, such as raftd-fence@watchdog0"
    return "use another device, or raftd-fence@softdog"


def load(name: str, top: str) -> None:
    """Load the kernel module `name` if it is one of ours and is missing. Raises UnusableWatchdog.

    systemd's modprobe@.service would obey the blacklist, and Ubuntu blacklists softdog. A
    blacklist is meant to prevent automatic loading, but the administrator asked for this module.
    """
    if name not in {SOFTDOG, IPMI} or os.path.exists(f"{top}/sys/module/{name}"):
        return
    import subprocess  # noqa: PLC0415 - the replacement of a killed process must not wait for it

    try:
        command = [f"{top}/sbin/modprobe", name]
        done = subprocess.run(command, capture_output=True, errors="replace", check=False)  # noqa: S603
    except OSError as error:
        problem = f"cannot run modprobe ({error.strerror}); install the package kmod"
    else:
        if done.returncode == 0:
            return
        problem = " ".join(done.stderr.split()) or f"modprobe exited with status {done.returncode}"
    raise UnusableWatchdog(f"cannot load the kernel module {name}: {problem}", ExitCode.NOT_FOUND)


def find(name: str, top: str) -> tuple[str, bool]:
    """Return the path of the device, and whether it is a real watchdog. Raises UnusableWatchdog.

    For tests, a FIFO in /dev may stand in for a watchdog.
    """
    if name == IPMI:
        return _ipmi(top), True
    path = f"{top}/dev/{_softdog(top) if name == SOFTDOG else name}"
    try:
        status = os.stat(path)
    except OSError:
        raise UnusableWatchdog(
            f"{path} does not exist: {alternative(name)}", ExitCode.NOT_FOUND
        ) from None
    if stat.S_ISFIFO(status.st_mode):
        return path, False
    number = f"{os.major(status.st_rdev)}:{os.minor(status.st_rdev)}"
    nowayout = text_of(f"{top}/sys/dev/char/{number}/nowayout").strip()
    if not stat.S_ISCHR(status.st_mode) or not nowayout:
        raise UnusableWatchdog(
            f"{path} is not in {_CLASS}: specify a device listed there, such as watchdog0,"
            f" or use raftd-fence@{IPMI} for IPMI"
        )
    if nowayout != "0":
        raise UnusableWatchdog(f"{path} can never be disarmed (nowayout): {alternative(name)}")
    return path, True


def _softdog(top: str) -> str:
    for name in names_in(directory := f"{top}{_CLASS}"):
        if text_of(f"{directory}/{name}/identity").strip() == "Software Watchdog":
            return name
    raise UnusableWatchdog(
        "softdog did not create a device: run `dmesg` for details", ExitCode.NOT_FOUND
    )


def _ipmi(top: str) -> str:
    """Check the IPMI watchdog, and return its device path. Raises UnusableWatchdog.

    IPMI's driver predates the kernel's watchdog framework. It is not in /sys/class/watchdog,
    and can only be /dev/watchdog. The framework gives that name to watchdog0, if there is one."""
    if os.path.exists(first := f"{top}{_CLASS}/watchdog0"):
        raise UnusableWatchdog(
            f"{IPMI} needs /dev/watchdog, which belongs to {text_of(f'{first}/identity').strip()}:"
            " use raftd-fence@watchdog0, or blacklist that driver and reboot after"
            " `raftctl drain --strict`"
        )
    parameters = f"{top}/sys/module/{IPMI}/parameters"
    if not os.path.exists(parameters) or not os.path.exists(path := f"{top}/dev/watchdog"):
        raise UnusableWatchdog(f"{IPMI} found no BMC: {alternative(IPMI)}", ExitCode.NOT_FOUND)
    # A BMC rejects a timeout that is shorter than the pretimeout, and the driver only logs that.
    for parameter, usable in (
        ("nowayout", ("N",)),
        ("action", ("reset", "power_cycle", "power_off")),
        ("pretimeout", ("0",)),
    ):
        if (value := text_of(f"{parameters}/{parameter}").strip()) not in usable:
            raise UnusableWatchdog(
                f"{IPMI} was loaded with {parameter}={value}:"
                f" set {parameter}={usable[0]} in /etc/modprobe.d, and reboot after"
                " `raftctl drain --strict`"
            )
    return path
