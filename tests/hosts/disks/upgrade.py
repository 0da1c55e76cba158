"""The rolling upgrade. It has a lab of its own, in which raftd 0.7.0 has created the disk."""

from tests.hosts.disks.lab import ADD, until
from tests.hosts.disks.mistakes import swap_drives
from tests.hosts.disks.scenarios import scenario


def _install(lab, guest):
    """Upgrade one host. DRBD must neither detach nor disconnect on either host."""
    read_pid = "systemctl show -P MainPID writer"
    pids = lab.both(f"dmesg --clear; {read_pid}")
    guest.sh("dpkg -i /root/raftd.deb; sync", seconds=600)
    guest.sh("drbdsetup show log | grep -E 'ko-count\\s+2;'; drbdadm adjust log")
    lab.await_write()
    assert lab.both(read_pid) == pids
    # An emulated node needs longer than the TTL to restart, so this may move the service.
    guest.sh(f"systemctl restart raftd@{guest.name}; systemctl reload raftd-elect@writer; sync")
    assert not any(lab.both("dmesg | grep -E '(disk|conn)\\(' || true"))


def _fail_over(lab, old, new):
    lab.await_state(new, "current")
    lab.await_write(old)
    old.cut("raft", "drbd")
    lab.await_write(new)
    assert not lab.lost()
    old.heal()
    until(lambda: new.succeeds("grep ds:UpToDate/UpToDate /proc/drbd"), "the resync has finished")


@scenario
def upgrade(lab, a, b):
    """The service fails over in each direction while the versions differ."""
    lab.both("raftctl --version | grep 0.7.0")
    _install(lab, b)
    _fail_over(lab, a, b)
    _fail_over(lab, b, a)
    lab.await_state(b, "current")
    _install(lab, a)
    lab.ignored -= {"versions-mixed", "replica-setup"}
    assert "disk(" not in a.sh(f"{ADD}; dmesg")
    lab.settle()
    swap_drives(b)
