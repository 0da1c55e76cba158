"""The watchdog daemon with Debian's drivers in QEMU. The tests write the agent's file themselves.

A boot takes long, so all tests share one guest.
"""

from __future__ import annotations

import shutil
import time

import pytest

from raftd.ha.fence.device import TIMEOUT_S
from raftd.ha.fence.feeder import GRACE_S, TURN_S
from tests.hosts.fence.guest import BOOT_S
from tests.support.waiting import wait_until

FILE = "/run/raftd-elect/app.service.fence"
DEVICES = {
    "itco": ("true", "watchdog0"),
    "i6300esb": ("modprobe i6300esb", "watchdog1"),
    "ipmi": ("printf V >/dev/watchdog0; rmmod iTCO_wdt; modprobe ipmi_si", "ipmi_watchdog"),
    "softdog": ("true", "softdog"),
}
"""How to prepare each device after a boot, and its name for raftd-fence@."""

pytestmark = [
    pytest.mark.system,
    pytest.mark.timeout(1200),
    pytest.mark.skipif(not shutil.which("qemu-system-x86_64"), reason="needs qemu-system-x86"),
]


def refusal(guest, device):
    guest.sh(f"if systemctl start raftd-fence@{device}; then false; fi")
    return guest.sh(f"journalctl -o cat -p err -t raftd-fence -u raftd-fence@{device} | grep .", 20)


def fence(guest, stops_before_s=None):
    """Fence a set whose lease is not renewed. Return the wall-clock time of its expiry."""
    booted = min(-float(guest.sh("cat /proc/uptime").split()[0]) + time.time() for _ in range(5))
    until = time.time() - booted + 20
    script = f"printf %20d {until * 1000:.0f} >{FILE}"
    if stops_before_s is not None:
        stop = f"time.sleep({until - stops_before_s} - time.clock_gettime(time.CLOCK_BOOTTIME))"
        script += f"""; python3 -IS -c 'import os, time; {stop}; os.unlink("{FILE}")'"""
    guest.sh(script)
    return booted + until


def next_reset(guest):
    """Return the wall-clock time of the next reset, once the guest has booted again."""
    wait_until(lambda: guest.resets, "the reset")
    guest.sh("true", BOOT_S)
    return guest.resets.pop()


def test_softdog_is_loaded_although_it_is_blacklisted(guest):
    guest.sh("mkdir -p /etc/modprobe.d; echo blacklist softdog >/etc/modprobe.d/as-on-ubuntu.conf")
    guest.sh("systemctl start modprobe@softdog; test ! -e /sys/module/softdog")
    state = "cd /sys/class/watchdog; cat watchdog0/state watchdog1/state watchdog1/timeout"
    guest.sh("systemctl start raftd-fence@softdog")
    assert guest.sh(state).split() == ["inactive", "active", str(TIMEOUT_S)]
    guest.sh("systemctl stop raftd-fence@softdog")
    assert guest.sh(state).split()[:2] == ["inactive", "inactive"]
    guest.sh("modprobe -r softdog")


def test_unsuitable_devices_are_refused_and_not_armed(guest):
    guest.sh("modprobe softdog nowayout=1")
    assert "can never be disarmed (nowayout)" in refusal(guest, "softdog")
    assert "is not in /sys/class/watchdog" in refusal(guest, "watchdog")
    assert "belongs to iTCO_wdt" in refusal(guest, "ipmi_watchdog")
    assert guest.sh("cat /sys/class/watchdog/*/state").split() == ["inactive", "inactive"]
    lend = "busctl set-property org.freedesktop.systemd1 /org/freedesktop/systemd1"
    lend += " org.freedesktop.systemd1.Manager RuntimeWatchdogUSec t"
    guest.sh(f"{lend} 60000000")
    assert "another program uses it" in refusal(guest, "watchdog0")
    guest.sh(f"{lend} 0; modprobe -r softdog ipmi_watchdog")


@pytest.mark.parametrize("kind", DEVICES)
def test_a_device_resets_the_host_only_if_a_set_does_not_stop_in_time(guest, kind):
    prepare, name = DEVICES[kind]
    unit = f"raftd-fence@{name}"
    guest.sh(f"{prepare}; systemctl start {unit}; systemctl stop {unit}; sleep {2 * TIMEOUT_S + 1}")
    guest.sh(f"systemctl start {unit}; systemctl kill --signal=KILL {unit}")
    fence(guest, stops_before_s=GRACE_S + 1)
    assert guest.sh(f"sleep {GRACE_S + 2}; systemctl show -P NRestarts {unit}") == "1"
    assert not guest.resets

    until = fence(guest)
    early_s = until - next_reset(guest)
    print(f"{kind}: reset {early_s:.1f} s before the lease expires")
    assert 1.5 < early_s < GRACE_S + TURN_S + 0.5


def test_the_daemon_resets_the_host_if_the_device_does_not(guest):
    guest.tell_qemu("watchdog-set-action", action="none")
    guest.sh("systemctl start raftd-fence@watchdog0")
    until = fence(guest)
    reset = next_reset(guest)
    guest.tell_qemu("watchdog-set-action", action="reset")
    print(f"last resort: reset {until - reset:.1f} s before the lease expires")
    assert until - GRACE_S < guest.expiries[-1] < reset < until
