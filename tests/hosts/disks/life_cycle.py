"""Scenarios for the commands and procedures in docs/ha/disks.md."""

import itertools
import subprocess
import threading
import time

from tests.hosts.disks.guest import MAIN, SPARE, system
from tests.hosts.disks.lab import ADD, note, until
from tests.hosts.disks.scenarios import assert_unusable, make_stale, scenario
from tests.hosts.package.pages import DOCS, follow

_LOOP = "/dev/loop7"
_COMMON = "/etc/drbd.d/global_common.conf"


@scenario
def guards(lab, a, b):
    """Commands refuse to destroy data, and repeating the setup disturbs nothing."""
    pid, add = a.sh("systemctl show -P MainPID writer"), f"raftctl disks add new --peer {b.name}"
    a.sh(f"mke2fs -qF -E nodiscard {SPARE}")
    assert "contains data (ext2)" in a.sh(f"{add} {SPARE} /srv/new", 6)
    a.sh(f"wipefs -a {SPARE}; drbdmeta --force 9 v08 {SPARE} internal create-md")
    a.sh(f"drbdmeta --force 9 v08 {SPARE} internal write-dev-uuid 1234")
    assert "contains data (drbd)" in a.sh(f"{add} {SPARE} /srv/new", 6)
    a.sh(f"wipefs -a {SPARE}")
    assert "in use by" in a.sh(f"exec 5<{SPARE}; {add} {SPARE} /srv/new", 6)
    assert "is mounted" in a.sh(f"{add} /dev/vda /srv/new", 6)
    assert "another DRBD resource" in a.sh(f"{add} {MAIN} /srv/new", 6)
    assert "needed by the system" in a.sh(f"{add} {SPARE} /var/lib", 6)
    assert "is attached to" in b.sh(ADD.replace(MAIN, SPARE), 6)
    assert "still has a copy" in a.sh(f"{ADD} --peer node3", 6)
    assert "new" not in lab.ctl("disks")
    for each in (a, b):
        assert "already has data" in each.sh("raftctl disks use log --mkfs", 6)
        assert "without its data" in each.sh("raftctl disks remove log --yes", 6)
        each.sh(f"{ADD}; raftctl disks use log; systemctl restart raftd-replica@log")
    b.sh("systemctl start writer; grep ro:Secondary /proc/drbd; test ! -e /srv/log/lines")
    b.sh("drbdsetup disk-options 100 --fencing=dont-care")
    lab.await_finding("replica-setup", "fencing is dont-care")
    lab.await_finding("service-no-standby", "misconfigured")
    b.sh("systemctl stop raftd-replica@log")
    lab.await_finding("replica-setup", "is not running")
    b.sh(ADD)
    assert a.sh("systemctl show -P MainPID writer") == pid


@scenario
def import_grow_remove(lab, a, b):
    """A second disk is imported with an interruption, enlarged, and removed."""
    lab.both(f"truncate -s 32M /root/loop; modprobe loop; losetup {_LOOP} /root/loop")
    lab.both(lambda each: each.sh(f"useradd -u {2000 + each.number} -N shopper"))
    a.sh("install -d -m 2750 -o shopper /srv/a-b; echo kept >/srv/a-b/.file")
    peers = {a: b.name, b: a.name}
    lab.both(lambda each: each.sh(f"raftctl disks add a-b {_LOOP} /srv/a-b --peer {peers[each]}"))
    use = "raftctl disks use a-b --mkfs"
    a.sh("head -c 40M /dev/zero >/srv/a-b/large")
    assert "No space left" in a.sh(use, 1)
    a.sh("truncate -s 10M /srv/a-b/large")
    a.sh(f"{use} & until [ -e /proc/fs/ext4/loop7 ]; do kill -0 $!; sleep 0.05; done; kill -9 $!")
    lab.await_state(a, "blank", "a-b")
    a.sh(use)
    lab.await_state(b, "current", "a-b")
    lab.await_finding("replica-setup", "the user shopper owns files")
    a.sh("test -e /srv/a-b.before-raftd/.file; test ! -e /srv/a-b/.file")
    assert b.sh("systemctl start /srv/a-b; stat -c '%a %u' /srv/a-b") == f"2750 {2000 + a.number}"
    lab.both(f"truncate -s 96M /root/loop; losetup -c {_LOOP}")
    a.sh("drbdadm down a-b")  # A restart before the resize must find the metadata.
    is_current = "grep '101: cs:Connected .*UpToDate/UpToDate' /proc/drbd"
    until(lambda: all(each.succeeds(is_current) for each in (a, b)), "the resync has finished")
    b.sh('drbdadm resize a-b; resize2fs "$(drbdadm sh-dev a-b)"')
    b.sh("head -c 40M /dev/zero >/srv/a-b/large; sync")
    assert "is in use" in b.sh("raftctl disks remove a-b --yes", 6)
    b.sh("mkdir -m 700 /srv/a-b/lost+found")  # e2fsck would count its creation as a repair.
    b.sh("systemctl stop raftd-disk@a-b; drbdsetup wait-sync 101")
    needs = "-p Requires=raftd-disk@a-b.service -p After=raftd-disk@a-b.service"
    b.sh(f'systemd-run --wait {needs} e2fsck -fp "$(drbdadm sh-dev a-b)"')
    assert "add --yes" in a.sh("raftctl disks remove a-b", 6)
    for each in (a, b):
        lab.await_state(each, "current", "a-b")
        each.sh("raftctl disks remove a-b --yes")
        assert each.sh(f"mount {_LOOP} /mnt; cat /mnt/.file; umount /mnt") == "kept"
    assert "a-b" not in lab.ctl("disks")
    lab.both(f"losetup -d {_LOOP}; userdel shopper; rm -r /root/loop /srv/a-b*; sync")


def erase_device(lab, b):
    b.set_disk("offline")
    lab.await_state(b, "failed")
    b.sh("systemctl stop raftd-replica@log")
    b.set_disk("running")
    b.sh(f"dd if=/dev/zero of={MAIN} bs=1M count=64 conv=fsync")


@scenario
def replace_disk(lab, a, b):
    """The peer's device is replaced. During the resync, the primary is partitioned."""
    erase_device(lab, b)
    lab.both(f"sed -i.old 's/disk {{/& c-max-rate 1M;/' {_COMMON}")
    a.sh("drbdadm adjust log")
    b.sh(ADD)
    until(lambda: lab.copy(b).get("resync_percent"), "the progress is shown")
    assert "raftd_replica_resync_ratio{" in lab.ctl("metrics")
    a.cut("raft", "drbd")
    lab.await_finding("service-down", f"only {a.name} is recorded")
    assert "no usable data" in b.sh("raftctl disks use log --yes", 6)
    assert_unusable(b)
    lab.both(f"mv {_COMMON}.old {_COMMON}; drbdadm adjust log; sync")


@scenario
def rolling_reboot(lab, a, b):
    """Both hosts ask to reboot. The primary waits until the standby has returned and resynced."""
    read_id = "cat /proc/sys/kernel/random/boot_id"
    ids = {each: each.sh(read_id) for each in (a, b)}

    def has_rebooted(guest):
        return guest.succeeds(f"test $({read_id}) != {ids[guest]}")

    lab.both("systemctl enable raftd-reboot.timer")
    b.sh("systemd-run raftctl --timeout 20 reboot")
    lab.await_finding("replica-stale")
    b.cut("drbd")
    a.sh("systemd-run -u waiting raftctl --timeout 20 reboot")
    until(lambda: has_rebooted(b), "the standby has rebooted")
    is_waiting = f"journalctl -b -u waiting | grep 'only {a.name} is known to have'"
    until(lambda: a.succeeds(is_waiting), "the primary waits for the resync")
    lab.await_write(a)
    b.heal()
    lab.await_write(b)
    until(lambda: has_rebooted(a), "the primary has rebooted")
    lab.settle()
    lab.both("systemctl disable --now raftd-reboot.timer; sync")


@scenario
def accept_loss(lab, a, b):
    """The only current host is gone, an administrator accepts the loss, and the host returns."""
    replicated = {line for _, line in lab.acknowledged}
    make_stale(lab, a, b)
    a.power_off()
    lab.await_finding("service-down", f"`raftctl disks use log` on {b.name}")
    assert "may be the only good copy" in b.sh("raftctl disks discard log --yes", 6)
    assert "will be lost" in b.sh("raftctl disks use log", 6)
    lab.assert_silent(3)
    b.sh("raftctl disks use log --yes")
    lost = set(lab.lost())
    note(f"  the accepted loss is {len(lost)} writes")
    assert lost
    assert not lost & replicated
    lab.acknowledged = [each for each in lab.acknowledged if each[1] not in lost]
    lab.restore()
    lab.await_finding("replica-diverged", f"{a.name} has writes")
    assert "add --yes" in a.sh("raftctl disks discard log", 6)
    a.sh("raftctl disks discard log --yes")


@scenario
def replace_server(lab, a, b):
    """The standby is replaced by a newly installed member with another name."""
    b.power_off()
    b.reinstall()
    lab.restore()
    lab.install_writer(b)
    former, b.name = b.name, f"new-{b.name}"
    lab.ctl(f"--timeout 30 members remove {former} --force")
    text = a.sh(f"raftctl members add {b.name} tcp://192.0.2.{b.number}:7001 2>/dev/null")
    timing = "" if "heartbeat_interval" in text else b.sh("head -2 /root/all/node3.toml")
    b.write(f"/etc/raftd/{b.name}.toml", f"{timing}\n{text}")
    b.sh(f"systemctl enable --now raftd@{b.name}")
    assert f"--peer {b.name}" in b.sh(ADD, 6)
    a.sh(f"{ADD} --peer {b.name} --peer-address 198.51.100.{b.number}")
    b.sh(f"{ADD}; systemctl enable --now raftd-elect@writer; sync")
    lab.settle()
    lab.move_eventually("writer", b)


@scenario
def postgresql(lab, _a, _b):
    """The manual's recipe: every committed row survives a power cut, and then a partition."""
    a, b = lab.guests
    a.sh("systemctl start postgresql")
    prepare = "alter role postgres password 'test'; create table rows as select 0 as number"
    a.sh(f'runuser -u postgres -- psql -c "{prepare}"')
    variables = f"DEVICE={SPARE}; [ $NODE = node1 ] && PEER={b.name} || PEER={a.name}"
    follow((DOCS / "ha/disks.md").read_text(), {"node1": a, "node2": b}, variables)
    lab.both("sync")
    tree, committed, done = system(lab.suite), {0: 0.0}, threading.Event()
    psql = next(tree.glob("usr/lib/postgresql/*/bin/psql")).relative_to(tree)
    server = "host=192.0.2.10 user=postgres password=test sslmode=disable connect_timeout=3"

    def sql(statement):
        words = ["timeout", "5", "chroot", tree, psql, server, "-Atc", statement]
        return subprocess.run(words, capture_output=True, text=True, check=False).stdout.split()

    def insert():
        for number in itertools.takewhile(lambda _: not done.wait(0.2), itertools.count(1)):
            if sql(f"insert into rows values ({number})") == ["INSERT", "0", "1"]:
                committed[number] = time.monotonic()

    def await_rows():
        count = len(committed)
        until(lambda: len(committed) > count + 10, "rows are committed")

    threading.Thread(target=insert, daemon=True).start()
    try:
        for fault in (lambda guest: guest.power_off(), lambda guest: guest.cut("raft", "drbd")):
            lab.settle()
            await_rows()
            fault(next(each for each in (a, b) if lab.copy(each, "shop")["role"] == "primary"))
            await_rows()
            lab.restore()
        lab.settle()
    finally:
        done.set()
    expected = dict(committed)
    lost = set(map(str, expected)) - set(until(lambda: sql("table rows"), "the rows are read"))
    gaps = [end - start for start, end in itertools.pairwise(expected.values()) if start]
    note(f"  {len(expected)} rows committed, {len(lost)} lost; longest gap {max(gaps):.1f} s")
    assert not lost
    a.sh("systemctl disable --no-reload raftd-replica@shop; mv /etc/raftd/disks/shop.json /root")
    until(
        lambda: "raftd-replica@shop" in lab.findings().get("unit-not-enabled", ""), "it is disabled"
    )
    until(lambda: "shop.json" in lab.findings().get("replica-setup", ""), "its file is missing")
    a.sh("systemctl enable --no-reload raftd-replica@shop; mv /root/shop.json /etc/raftd/disks")
    lab.settle()
    for each in sorted((a, b), key=lambda guest: lab.copy(guest, "shop")["role"] == "primary"):
        each.sh("raftctl units remove postgresql")
    for each in (a, b):
        each.sh(f"raftctl disks remove shop --yes; wipefs -a {SPARE}; sync")
