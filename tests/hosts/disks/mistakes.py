"""Scenarios in which an administrator's mistake, or another program, endangers a disk."""

from tests.hosts.disks.guest import DISKS, MAIN, SPARE
from tests.hosts.disks.lab import ADD, until
from tests.hosts.disks.scenarios import scenario

_MAP = """
import mmap, os, time
memory = mmap.mmap(os.open("/srv/new/file", os.O_RDWR), 0)
os.closerange(3, 10)
memory[0] = 1
os.mkdir("/run/mapped")
time.sleep(900)
"""


@scenario
def wrong_import(lab, a, b):
    """An import refuses the wrong host, changing files and links to other data."""
    use, peers = "raftctl --timeout 20 disks use new --mkfs", {a: b.name, b: a.name}
    a.sh("mkdir /srv/new /srv/new-wal; head -c 2M /dev/urandom >/srv/new/file")
    lab.both("truncate -s 32M /root/loop; modprobe loop; losetup /dev/loop7 /root/loop")
    lab.both(lambda e: e.sh(f"raftctl disks add new /dev/loop7 /srv/new --peer {peers[e]}"))
    assert f"and 2.0 MiB on {a.name}" in b.sh(use, 6)
    a.sh("systemd-run -u appender sh -c 'while sleep 0.3; do echo >>/srv/new/lines; done'")
    until(lambda: "changed during the import" in a.sh(use, 6), "the file is closed at the checks")
    a.sh(f"systemctl stop appender; systemd-run -u mapper python3 -c '{_MAP}'")
    until(lambda: a.succeeds("rmdir /run/mapped"), "the file is mapped")
    assert "mapped into the memory of python3" in a.sh(use, 6)
    a.sh("systemctl stop mapper; ln -s ../new-wal /srv/new/wal")
    assert "/srv/new/wal -> /srv/new-wal" in a.sh(use, 6)
    assert f"(2.0 MiB on this host, and 0 B on {b.name})" in a.sh(f"{use} --yes")
    lab.await_state(b, "current", "new")
    a.sh("systemctl start /srv/new; cmp /srv/new/file /srv/new.before-raftd/file")
    a.sh("rm /etc/raftd/disks/new.links; systemctl restart raftd-replica@new")
    lab.await_finding("replica-setup", "/srv/new/wal -> /srv/new-wal")
    a.sh("systemctl stop raftd-disk@new")
    for each in (b, a):
        each.sh("raftctl disks remove new --yes")
    lab.both("losetup -d /dev/loop7; rm -r /root/loop /srv/new*; sync")


@scenario
def namespaces(lab, a, b):
    """Only the process with a bind mount is killed, however the other namespaces were created."""

    def start(guest, **commands):
        for name, command in commands.items():
            guest.sh(f"systemd-run --collect -u {name} {command}")
            is_ready = f"grep -x sleep /proc/$(systemctl show -P MainPID {name})/comm"
            until(lambda: guest.succeeds(is_ready), f"{name} has its namespace")  # noqa: B023

    private, bind = "unshare --mount sleep 900", "mount --bind /srv/log /mnt; exec sleep 900"
    start(a, private=private, bound=f"unshare --mount sh -ec '{bind}'")
    start(a, rootless="--uid=nobody unshare --map-root-user --mount sleep 900")
    a.sh("mount -t tmpfs --make-private none /media; : >/media/ns; unshare --mount=/media/ns true")
    b.sh("chattr +i /srv/log")
    lab.ctl(f"units move writer {b.name}")
    lab.await_write(b)
    assert a.sh("systemctl is-active private rootless bound") == "active\nactive\ninactive"
    a.sh("systemctl stop private rootless; umount -R /media")
    start(b, private=private)
    lab.settle()
    lab.ctl(f"units move writer {a.name}")
    lab.await_write(a)
    b.sh("systemctl is-active private; systemctl stop private; chattr -i /srv/log; sync")


def swap_drives(guest):
    """Reboot until the spare drive has the kernel name that the main drive has now."""
    name = guest.sh(f"realpath {MAIN}")
    for _ in range(5):  # The kernel probes the drives concurrently.
        guest.power_on(sorted(DISKS, reverse=name == "/dev/sda"))
        guest.await_boot()
        if guest.sh(f"realpath {SPARE}") == name:
            return
    raise AssertionError("the drives keep their names")


@scenario
def swapped_drives(lab, _a, b):
    """The device was added by its kernel name, which an unrelated drive has after a reboot."""
    add = ADD.replace(MAIN, b.sh(f"realpath {MAIN}"))
    b.sh(f"dmesg --clear; {add}; mke2fs -qF -E nodiscard {SPARE}; sync")
    assert "Diskless" not in b.sh("dmesg")
    swap_drives(b)
    lab.settle()
    assert lab.copy(b)["device"] == MAIN
    assert f"is attached to {MAIN}" in b.sh(add, 6)
    refusal = b.sh(f"systemctl stop raftd-replica@log; drbdsetup down log; {add}", 6)
    assert "wipefs" not in refusal
    assert f"metadata of log is on {MAIN}" in refusal
    b.sh(f"{ADD}; e2fsck -fn {SPARE}; wipefs -a {SPARE}; sync")
