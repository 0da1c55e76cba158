"""Scenarios for failing hardware. They follow the runbooks in docs/ha/disks.md."""

import re
import time

from tests.hosts.disks.guest import MAIN
from tests.hosts.disks.lab import ADD, note, until
from tests.hosts.disks.life_cycle import erase_device
from tests.hosts.disks.scenarios import make_stale, scenario
from tests.hosts.package.pages import DOCS


def runbook(heading):
    """Return the commands of a section of the manual, for the writer and its disk."""
    section = (DOCS / "ha/disks.md").read_text().split(f"### {heading}\n")[1].split("\n##")[0]
    script = "\n".join(re.findall(r"(?m)^ *# (.*)", section))
    names = {"/dev/vg0/shop": MAIN, "/var/lib/postgresql": "/srv/log", "postgresql": "writer"}
    for old, new in (names | {"shop": "log", "raftctl": "raftctl --timeout 60"}).items():
        script = script.replace(old, new)
    return script


def await_critical(lab, code, text):
    lab.await_finding(code, text)
    assert "CRITICAL" in lab.ctl("status --check", 2)


@scenario
def bad_sector(lab, a, b):
    """A full resync finds an unreadable sector. The service restarts once, and keeps running."""
    block = int(a.sh("debugfs -n -R 'ffb 1 10000' /dev/drbd100").split()[-1])
    a.set_bad_sector(block * 8 + 3)
    erase_device(lab, b)
    count = "dmesg | grep -c 'disk( UpToDate -> Failed )'"
    a.sh("dmesg --clear")
    b.sh(ADD)
    until(lambda: a.succeeds(count), "the resync reaches the sector")
    time.sleep(45)
    assert a.sh(count) == "1"
    lab.await_write(a)
    lab.await_finding("replica-unreadable", f"block {block}")
    pid = a.sh(f"systemctl show -P MainPID writer; {ADD} >/dev/null")
    time.sleep(20)
    assert a.sh(f"{count}; systemctl show -P MainPID writer").split() == ["1", pid]
    a.power_on()
    a.set_bad_sector(block * 8 + 3)
    lab.await_write(a)
    lab.await_finding("replica-unreadable", f"block {block}")
    assert not a.succeeds(count)
    a.set_bad_sector(None)  # A real drive remaps the sector when the runbook overwrites it.
    a.sh(f"set +e; {runbook('Repair a bad sector')}")


@scenario
def standby_hangs(lab, a, b):
    b.hang_disk()
    since = time.monotonic()
    time.sleep(2)
    lab.await_write(a)
    note(f"  writes stalled for {(stall_s := time.monotonic() - since):.1f} s")
    assert stall_s <= 15
    lab.await_finding("replica-stale", "does not complete requests")
    assert "replica-stalled" not in lab.findings()
    assert len(lab.gaps(since, 8)) == 1
    b.hang_disk(hangs=False)


@scenario
def primary_hangs(lab, a, b):
    """With a stale peer, the device must recover. With a current one, the host is powered off."""
    pid = a.sh("systemctl show -P MainPID writer")
    make_stale(lab, a, b)
    a.hang_disk()
    await_critical(lab, "replica-stalled", "Do not power off")
    a.hang_disk(hangs=False)
    a.heal()
    lab.settle()
    assert a.sh("systemctl show -P MainPID writer") == pid
    a.hang_disk()
    await_critical(lab, "replica-stalled", f"cut the power of {a.name}")
    a.cut("drbd")  # This must not make the hanging copy the only current one.
    time.sleep(25)
    assert f"cut the power of {a.name}" in lab.findings()["replica-stalled"]
    a.power_off()
    lab.await_write(b)


@scenario
def ext4_error(lab, a, b):
    """The finding follows the disk to the peer, which mounts it unchecked."""
    a.sh("echo test >/sys/fs/ext4/drbd100/trigger_fs_error")
    await_critical(lab, "replica-corrupt", "ext4 has recorded")
    lab.ctl(f"units move writer {b.name}", None)  # A read-only disk may have caused a failover.
    lab.await_write(b)
    until(lambda: lab.copy(b).get("file_system_errors"), "the peer reports the error")
    assert "Remount read-only" in b.sh("dumpe2fs -h /dev/drbd100")
    script = runbook("Check the file system").replace("e2fsck -f", "e2fsck -fy")
    b.sh(script.replace("--pty", "--wait -p SuccessExitStatus=1"))
    lab.await_write().sh("grep -x 0 /sys/fs/ext4/drbd100/errors_count")
