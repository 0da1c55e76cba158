"""A busy host that stops its set in time is not reset. FENCE_MINUTES=30 runs that long."""

from __future__ import annotations

import itertools
import os
import threading
import time

import pytest

from raftd.ha.fence.device import TIMEOUT_S
from tests.hosts.package.machine import Machine

MINUTES = float(os.environ.get("FENCE_MINUTES", "2"))
LOADS = {
    "cpu": "gzip </dev/urandom >/dev/null",
    "disk": "while dd if=/dev/zero of=/disk/load bs=1M count=64 conv=fsync status=none; do :; done",
}
RUNS = "raftctl units | grep 'node1  runs' && test -e /run/raftd-elect/app.service.fence"
NO_QUORUM = "systemctl stop raftd@node1; sleep 32; systemctl start raftd@node1"
FAULTS = (
    NO_QUORUM,
    "systemctl kill --signal=KILL raftd-elect@app",
    "systemctl kill --signal=KILL raftd-fence@stand-in",
    "systemctl kill --signal=STOP raftd-elect@app; sleep 10",
    "systemctl restart raftd-fence@stand-in",
    f"systemctl kill --signal=STOP app; {NO_QUORUM}",
)

pytestmark = [pytest.mark.system, pytest.mark.timeout(MINUTES * 60 + 600)]


def listen(fifo, gaps):
    """Note how long the armed watchdog has gone without a feed."""
    os.sched_setscheduler(0, os.SCHED_RR, os.sched_param(2))
    fed = None
    while (data := os.read(fifo, 100)) != b"!":
        gaps.append(time.monotonic() - fed if fed else 0)
        fed = None if data.endswith(b"V") else time.monotonic()


def test_the_watchdog_is_fed_in_time_under_load_and_faults(installed, tmp_path):
    gaps = []
    with Machine(installed, tmp_path, tmp_path / "console.log") as host:
        host.sh("mkfifo /dev/stand-in; mkdir /disk; mount --bind /shared /disk")
        host.sh("mount -o remount,bind,rw /disk")
        host.sh("mkdir -p /disk/data /var/lib/raftd; mount --bind /disk/data /var/lib/raftd")
        fifo = os.open(host.process_directory() / "root/dev/stand-in", os.O_RDWR)
        threading.Thread(target=listen, args=(fifo, gaps), daemon=True).start()
        host.sh("systemctl start raftd@node1 raftd-fence@stand-in raftd-elect@app")
        assert list(tmp_path.glob("data/node1/*")), "the node does not use the busy disk"
        for name, load in LOADS.items():
            host.run("systemd-run", f"--unit=load-{name}", "sh", "-c", load)
        end = time.monotonic() + MINUTES * 60
        for count, fault in enumerate(itertools.cycle(FAULTS), 1):
            host.until(f"sleep 1; {RUNS}", 120)
            if time.monotonic() > end:
                break
            host.sh(f"{fault}; sleep 10")
            print(f"{count} faults, load {os.getloadavg()[0]:.1f}, longest gap {max(gaps):.2f} s")
            assert max(gaps) < TIMEOUT_S, host.journal()
        host.sh("systemctl is-active load-cpu; systemctl is-active load-disk")
        host.sh("systemctl stop raftd-fence@stand-in")
        time.sleep(1)
        os.write(fifo, b"!")
    assert len(gaps) > MINUTES * 60
    assert max(gaps) < TIMEOUT_S
