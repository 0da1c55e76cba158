"""node1 is a virtual machine with an iTCO watchdog and a data disk. node2 and node3 are containers.
node2 has a FIFO in place of the watchdog, and a tmpfs in place of the disk.

A boot takes long, so all tests share these hosts.
"""

from __future__ import annotations

import shutil
import time

import pytest

from raftd.ha.fence.device import TIMEOUT_S
from tests.hosts.fence.guest import BOOT_S
from tests.hosts.package.hosts import ADDRESSES
from tests.support.waiting import wait_until

INIT = f"raftd init --trust-network {' '.join(f'{n}={ip}' for n, ip in ADDRESSES.items())}"
FENCED = "test -e /run/raftd-elect/app.service.fence; systemctl is-active app"
DISK = "[Mount]\\nWhat=/dev/vdb\\nWhere=/srv/data\\n"
STAND_IN = """
mkfifo /dev/stand-in
systemd-run -p Type=exec sh -c 'exec cat <>/dev/stand-in >/dev/null'
systemctl start raftd-fence@stand-in
"""

pytestmark = [
    pytest.mark.system,
    pytest.mark.timeout(1200),
    pytest.mark.skipif(not shutil.which("qemu-system-x86_64"), reason="needs qemu-system-x86"),
]


@pytest.fixture(scope="module", autouse=True)
def _cluster(hosts, guest):
    for node in ("node2", "node3"):
        hosts[node].sh(f"{INIT}; systemctl start raftd@{node}")
    hosts["node2"].sh(STAND_IN)
    guest.sh(f"printf '{DISK}' >/etc/systemd/system/srv-data.mount; systemctl daemon-reload", 60)
    guest.sh(f"{INIT}; systemctl enable --now raftd@node1")


@pytest.fixture
def holder(guest, hosts):
    """The guest runs the fenced set, and node2 waits for it."""
    guest.sh("systemctl enable --now raftd-fence@watchdog0 raftd-elect@app; sync", BOOT_S)
    hosts["node2"].sh("systemctl start raftd-elect@app")
    hosts["node2"].until("sleep 2; raftctl units move app node1", 120)
    guest.sh(FENCED, 60)
    hosts["node2"].sh("rm -f /run/started")
    return guest


def partition(hosts):
    """Returns when the guest was cut off, and when node2 started the set."""
    hosts.cut("guest")
    cut = time.time()
    started = float(hosts["node2"].until("sleep 1; grep . /run/started"))
    hosts.heal("guest")
    return cut, started


def test_a_killed_watchdog_daemon_is_replaced_in_time(holder):
    holder.sh(f"systemctl kill --signal=KILL raftd-fence@watchdog0; sleep {3 * TIMEOUT_S}")
    assert holder.sh("systemctl show -P NRestarts raftd-fence@watchdog0") == "1"
    holder.sh(FENCED)
    assert not holder.resets


def test_a_host_that_stops_in_time_is_not_reset(holder, hosts):
    cut, started = partition(hosts)
    print(f"clean stop: node2 started after {started - cut:.1f} s")
    assert holder.sh("findmnt /srv/data || cat /sys/class/watchdog/watchdog0/state") == "active"
    assert not holder.resets


def test_a_process_in_the_mount_is_killed_and_the_host_is_not_reset(holder, hosts):
    holder.sh("systemd-run -u busy -p Type=exec sh -c 'cd /srv/data; exec sleep infinity'; sleep 3")
    cut, started = partition(hosts)
    print(f"process in the mount: node2 started after {started - cut:.1f} s")
    assert not holder.resets
    assert holder.sh("systemctl show -P Result busy", 30) == "signal"
    assert "/dev/vdb" not in holder.sh("cat /proc/mounts")


def test_a_second_mount_resets_the_host_before_the_next_one_starts(holder, hosts):
    """This is the manual's procedure to test the reset."""
    holder.sh("mount --bind /srv/data /mnt")
    cut, started = partition(hosts)
    assert len(holder.resets) == 1
    reset = holder.resets.pop()
    print(f"second mount: reset after {reset - cut:.1f} s,", end=" ")
    print(f"node2 started after {started - cut:.1f} s")
    assert reset < started
    holder.sh("systemctl is-active raftd-elect@app", BOOT_S)
    explain = "sleep 2; raftctl explain app"
    hosts["node2"].until(f"{explain} | grep 'on node1: the watchdog reset the host'", 120)
    print(hosts["node2"].sh(explain))
    holder.sh("journalctl -b -1 -t raftd-fence | grep 'app.service has not stopped'")


def test_the_host_is_reset_if_its_watchdog_daemon_is_frozen(holder, hosts):
    holder.sh("systemctl kill --signal=STOP raftd-fence@watchdog0")
    wait_until(lambda: holder.resets, "the reset")
    _, started = partition(hosts)  # A host that is back before its lease expires keeps the set.
    assert len(holder.resets) == 1
    assert holder.resets.pop() < started


def test_a_host_that_shuts_down_is_not_reset(holder, hosts):
    holder.sh("systemd-run --on-active=1 --timer-property=AccuracySec=1 systemctl poweroff")
    holder.qemu.wait(200)
    assert not holder.resets
    hosts["node2"].until("systemctl is-active app")
