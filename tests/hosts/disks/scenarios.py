"""Faults. Each scenario gets the lab, the guest `a` that runs the writer, and its peer `b`.

Afterwards, the runner removes all faults, waits for the recovery, and checks for lost writes.
"""

import base64
import json
import shutil
import subprocess
import time

from tests.hosts.disks.guest import SPARE
from tests.hosts.disks.lab import ALLOCATE, BIN, UNIT, note, until

SCENARIOS = {}
IS_FROZEN = "grep -E '100: .* s.{5}$' /proc/drbd"


def scenario(function):
    SCENARIOS[function.__name__.replace("_", "-")] = function
    return function


def make_stale(lab, a, b):
    a.cut("drbd")
    lab.await_state(b, "stale")
    lab.await_write(a)


def assert_unusable(guest):
    guest.sh("/usr/lib/raftd/disk promote log", status=1)
    assert not guest.succeeds("drbdadm primary log")


def freeze(a):
    a.cut("raft", "drbd")
    until(lambda: a.succeeds(IS_FROZEN), "I/O is frozen")


@scenario
def move(lab, a, b):
    lab.ctl(f"units move writer {b.name}")
    lab.await_write(b)


@scenario
def link(lab, a, b):
    """Only the replication link fails. No command moves the service to the stale copy."""
    make_stale(lab, a, b)
    lab.await_finding("service-no-standby", "its copy of log is stale")
    assert "no replication link" in lab.findings()["replica-stale"]
    assert json.loads(lab.ctl("-o json units"))["next"] is None
    assert "is stale" in lab.ctl(f"units move writer {b.name}", 6)
    assert "has the current copy" in b.sh("raftctl disks use log --yes", 6)
    assert "is current or in use" in a.sh("raftctl disks discard log --yes", 6)
    a.sh("systemctl enable --runtime raftd-reboot.timer")
    refusal = a.sh("raftctl reboot --wait 3", 6)
    assert f"only {a.name} is known to have" in refusal, refusal
    assert f"stays on {a.name}" in lab.ctl(f"drain {a.name}")
    a.heal()
    lab.await_write(b)
    lab.ctl(f"undrain {a.name}")


@scenario
def busy(lab, a, b):
    """A process outside the set uses the mount, and the primary loses only raftd's link."""
    a.sh("cd /srv/log; sleep 900 >/dev/null 2>&1 &")
    a.cut("raft")
    lab.await_write(b)


@scenario
def isolated(lab, a, b):
    """The primary loses both links. A process outside the set never sees its write succeed."""
    write = "dd if=/dev/zero of=/srv/log/probe bs=4096 count=1 oflag=direct conv=notrunc"
    a.sh(f"rm -f /run/go /run/status; {write}; sync")
    later = f"until [ -e /run/go ]; do sleep 0.1; done; {write}; echo $? >/run/status"
    a.sh(f"(set +e; {later}) >/dev/null 2>&1 &")
    a.cut("raft", "drbd")
    a.sh(": >/run/go")
    lab.await_write(b)
    until(lambda: a.succeeds("test -s /run/status"), "the frozen write has ended")
    assert a.sh("cat /run/status") == "137"


@scenario
def stale(lab, a, b):
    """The replication link fails, and then the primary is partitioned."""
    make_stale(lab, a, b)
    a.cut("raft")
    lab.await_finding("service-down", f"only {a.name} is recorded")
    assert_unusable(b)
    lab.assert_silent()


@scenario
def paused(lab, a, b):
    a.pause()
    lab.await_write(b)
    a.cut("raft", "drbd")
    since = time.monotonic()
    a.pause(is_paused=False)
    time.sleep(15)
    assert lab.writers(since).count(a) <= 1  # One write may have finished before the pause.


@scenario
def switch(lab, a, b):
    """All links fail until the service has stopped. It then recovers without the standby."""
    b.cut("raft", "drbd")
    freeze(a)
    until(lambda: a.succeeds("grep ds:Consistent /proc/drbd"), "the disk has been released")
    a.heal()
    lab.await_write(a)


@scenario
def peer_dies(lab, a, b):
    b.power_off()
    lab.await_write(a)


@scenario
def primary_dies(lab, a, b):
    a.power_off()
    lab.await_write(b)


@scenario
def primary_disk(lab, a, b):
    a.set_disk("offline")
    lab.await_write(b)
    lab.await_finding("replica-stale", "has failed")


@scenario
def blackout(lab, a, b):
    """The peer's disk fails unrecorded, and then all power. The peer returns first.

    This also verifies that a power cut loses the disk's cache."""
    write = f"dd of={SPARE} bs=4096 conv=sync oflag=direct"
    b.sh(f"echo flushed | {write} seek=900 conv=fsync; echo cached | {write} seek=901")
    b.sh("systemctl stop raftd-replica@log")
    a.cut("raft")
    b.set_disk("offline")
    time.sleep(1)
    lab.await_write(a)
    a.power_off()
    b.power_off()
    b.power_on()
    lab.await_state(b, "unconfirmed")
    lab.await_finding("service-down", "no responding host is known to have all writes")
    assert b.sh(f"dd if={SPARE} bs=4096 skip=900 count=2 status=none | tr -d '\\0'") == "flushed"
    assert_unusable(b)
    lab.assert_silent()


@scenario
def shutdown(lab, a, b):
    a.shut_down()
    lab.await_write(b)


@scenario
def frozen_node_stop(lab, a, b):
    """The node is stopped, and then the whole target, while I/O is frozen."""
    freeze(a)
    a.sh(f"systemctl stop raftd@{a.name}; systemctl stop raftd.target", seconds=80)
    until(lambda: a.succeeds("grep ro:Secondary /proc/drbd"), "the disk has been released")
    a.sh("systemctl start raftd.target")


@scenario
def frozen_hold(lab, a, b):
    """In maintenance mode, a freeze outlasts a package upgrade, and ends with the partition."""
    lab.ctl("units hold writer")
    pid = a.sh("systemctl show -P MainPID writer")
    freeze(a)
    a.sh("dpkg -i /root/raftd.deb; systemctl reload raftd-elect@writer", seconds=600)
    a.sh(IS_FROZEN)
    a.heal("raft")
    lab.await_write(a)
    assert a.sh("sync; systemctl show -P MainPID writer") == pid
    lab.ctl("--timeout 60 units resume writer")


@scenario
def frozen_shutdown(lab, a, b):
    """In maintenance mode, the agent does not stop the set, so only the shutdown does."""
    lab.ctl("units hold writer")
    freeze(a)
    a.shut_down()
    lab.restore()
    lab.ctl("--timeout 60 units resume writer")


@scenario
def fenced(lab, a, b):
    """With `fence = true`, a partitioned primary is either released or reset, and rejoins."""
    file, restart = "/etc/raftd/units/writer.toml", "systemctl restart raftd-elect@writer"
    lab.both("systemctl enable --now raftd-fence@softdog; mkdir -p /etc/raftd/units")
    for each in (b, a):
        each.sh(f"echo 'fence = true' >{file}; sync; {restart}")
    a, b = lab.settle()
    a.sh(": >/run/not-reset")
    freeze(a)
    lab.await_write(b)
    lab.restore()
    note(f"  {a.name} was {'released' if a.succeeds('rm /run/not-reset') else 'reset'}")
    lab.settle()
    for each in (a, b):
        each.sh(f"rm {file}; {restart}; systemctl disable --now raftd-fence@softdog; sync")
    lab.ctl("units record writer --remove fence")


@scenario
def restored(lab, a, b):
    """A backup that lists both hosts is restored while one of them is stale."""
    backup = lab.directory / "backup"
    backup.unlink(missing_ok=True)
    lab.ctl(f"snapshot save {backup}")
    make_stale(lab, a, b)
    lab.both("systemctl stop raftd-elect@writer 'raftd@*'; rm -r /var/lib/raftd/node?")
    lab.stop_third()
    shutil.rmtree(lab.directory / "node3")
    words = [BIN / "raftd", "restore", backup, "--config", lab.directory / "node3.toml"]
    index = subprocess.check_output(words, text=True).split("--first-index ")[1].split()[0]
    lab.start_third()
    lab.both(lambda each: each.write("/tmp/text", base64.encodebytes(backup.read_bytes()).decode()))
    lab.both(f"base64 -d /tmp/text >/tmp/backup; raftd restore /tmp/backup --first-index {index}")
    lab.both(lambda each: each.sh(f"systemctl start raftd@{each.name} raftd-elect@writer"))
    lab.await_state(b, "unconfirmed")
    assert_unusable(b)
    assert "already has data" in a.sh("raftctl disks use log --mkfs", 6)
    lab.assert_silent()


_NAIVE = {
    "/etc/drbd.d/naive.res": f"""resource naive {{
        device /dev/drbd0; disk {SPARE}; meta-disk internal;
        net {{ protocol C; ping-int 1; ping-timeout 20; connect-int 2; }}
        on host1 {{ address 198.51.100.1:7788; }}
        on host2 {{ address 198.51.100.2:7788; }}
    }}""",
    "/etc/fstab": "/dev/drbd0 /srv/naive ext4 noauto,_netdev,x-systemd.requires=promote.service",
    "/etc/systemd/system/naive.service": UNIT.format("/srv/naive"),
    "/etc/systemd/system/promote.service": (
        "[Unit]\nPartOf=naive.service\n[Service]\nType=oneshot\nRemainAfterExit=yes\n"
        "ExecStart=drbdadm primary naive\nExecStopPost=drbdadm secondary naive"
    ),
}


@scenario
def naive(lab, a, b):
    """The control: DRBD without raftd's rules must lose writes. raftd must report the risk, and
    must not fail over until the administrator has accepted it."""
    lab.both("systemctl stop raftd-elect@writer")
    lab.both(lambda each: [each.write(*file) for file in _NAIVE.items()])
    lab.both(f"drbdmeta --force 0 v08 {SPARE} internal create-md; drbdadm up naive")
    assert "did not create" in a.sh(f"raftctl disks add naive {SPARE} /srv/x --peer {b.name}", 6)
    assert "another DRBD" in a.sh(f"raftctl disks add other {SPARE} /srv/x --peer {b.name}", 6)
    a.sh("drbdadm wait-connect naive; drbdadm new-current-uuid --clear-bitmap naive/0")
    a.sh(f"mkdir -p /tmp/files; {ALLOCATE.format('/tmp/files')}; drbdadm primary naive")
    a.sh("mke2fs -qF -t ext4 -E nodiscard -d /tmp/files /dev/drbd0")
    protected, lab.acknowledged = lab.acknowledged, []
    for each in (a, b):
        each.sh("systemctl daemon-reload; systemctl start raftd-elect@naive")
        lab.await_write(a)
    until(lambda: "does not manage (srv-naive.mount)" in lab.ctl("doctor", None), "it is reported")
    a.cut("raft", "drbd")
    until(lambda: f"--confirm-off {a.name}" in lab.ctl("doctor", None), "the standby waits")
    lab.assert_silent()
    lab.ctl("units record naive --accept unfenced-disk")
    lab.await_write(b)
    lost = lab.lost("/srv/naive")
    note(f"  the naive recipe lost {len(lost)} of {len(lab.acknowledged)} acknowledged writes")
    assert lost
    a.heal()
    lab.both(f"systemctl stop raftd-elect@naive; drbdadm down naive; wipefs -a {SPARE}")
    lab.ctl("units forget naive", None)
    lab.acknowledged = protected
    lab.both(f"rm {' '.join(_NAIVE)}; systemctl start raftd-elect@writer; sync")
