"""The scenarios, which run in the order of `SCENARIOS`. The peer begins with both sets."""

import json
import re
import shlex
import time

from raftd.workloads.status import VETOED, QueueStatus
from tests.hosts.disks.lab import note, until
from tests.hosts.shared_disk.lab import DISK, SETS, section

_RELATED = re.compile(
    r"srv-|dev-|systemd-(fsck|makefs|growfs|cryptsetup)@|.*-volume@|.*quota.*service"
)
_RETRY_S = 30
"""An agent reads the UUIDs of its disks again within this time."""


def related_units(guest):
    """Return the sets' services, mounts and helpers according to systemd, not to raftd."""
    units = set()
    level = set(SETS)
    while level:
        units |= level
        shown = guest.sh(f"systemctl show -P Requires,Wants,BindsTo {shlex.join(level)}")
        level = set(filter(_RELATED.match, shlex.split(shown))) - units
    return sorted(unit for unit in units if not unit.endswith(".device"))


def volumes(guest):
    return set(guest.sh("ls /dev/mapper").split()) - {"control"}


def standby_starts_units(lab, host, peer):
    assert peer.writes() > 0
    units = related_units(host)
    assert {"shared-volume@outer.service", "systemd-cryptsetup@below.service"} <= set(units)
    for names in (["left.service"], units):
        for verb in ("restart", "start"):
            # systemctl makes a separate transaction for each unit.
            command = f"systemctl {verb} {shlex.join(names)}"
            status, output = host.attempt(command, 600)
            writes = host.writes()
            assert writes == 0, f"`{command}` on the standby caused {writes} writes"
            assert status == 0, output
    assert not volumes(host)
    assert host.sh("systemctl list-jobs --no-legend 'dev-*'") == ""
    note(f"  {len(units)} units were started and restarted without a write")


def standby_reboots(lab, host, peer):
    """The services are enabled, as by a deployment tool, so the boot tries to start them."""
    host.sh(f"systemctl add-wants --no-reload multi-user.target {' '.join(SETS)}")
    host.reboot()
    lab.await_status("waits", *SETS)
    assert host.writes() == 0
    assert not volumes(host)


def standby_loses_the_disk(lab, host, peer):
    host.sh("echo 1 >/sys/block/sda/device/delete")
    expected = {"/dev/disk/by-label/plain", *(f"{DISK}-part{number}" for number in (2, 3, 4))}

    def is_reported():
        reports = lab.ctl("kv range raftd/agents/")
        return set(re.findall(r"the device (\S+) is missing", reports)) == expected

    lab.await_status(QueueStatus.CANNOT_START, *SETS)
    until(is_reported, "the agents report exactly the disk's devices")
    host.sh("echo '- - -' | tee /sys/class/scsi_host/*/scan")
    lab.await_status("waits", *SETS)
    assert host.writes() == 0


def standby_takes_over(lab, host, peer):
    """In between, the two sets use one volume group on different hosts."""
    lab.move_to_host("left")
    assert volumes(host) == {"shared-left", "secret"}
    host.sh("systemctl restart right")
    assert volumes(host) == {"shared-left", "secret"}
    lab.move_to_host("right")
    assert host.sh("cat /srv/*/starts").split() == ["host4", "host2"] * 6


def holder_finds_the_same_helpers(lab, host, peer):
    """A package upgrade looks for them while the file systems are mounted."""
    file = "/etc/raftd/elected/right.service.storage"
    host.sh(f"mv {file} /run/before; raftctl elect --prepare right; diff /run/before {file}")


def forced_check(lab, host, peer):
    commands = re.findall(r"(?m)^# (.*)", section("Force a file system check", "left"))
    host.sh("\n".join(commands).replace("e2fsck -f", "e2fsck -fn"))
    lab.await_status("runs", "left")


def set_leaves_and_returns(lab, host, peer):
    """The holder closes the set's volumes, and checks its three file systems again later."""
    count = "journalctl -b -o cat _PID=1 | grep -c '^Finished systemd-fsck@'"
    checks = int(host.sh(count))
    lab.queue_peer("right")
    host.sh("systemctl stop right")
    lab.await_peer_as_holder("right")
    assert volumes(host) == {"shared-left", "secret"}
    host.sh("systemctl restart right")
    assert volumes(host) == {"shared-left", "secret"}
    lab.move_to_host("right")
    assert int(host.sh(count)) == checks + 3


def standby_has_another_volume(lab, host, peer):
    """The standby can identify a logical volume only after its helper has activated the volume."""
    record = json.loads(lab.ctl("-o json units record right"))
    uuids = {mount["unit"]: mount["uuid"] for mount in record["mounts"]}
    assert uuids["srv-right.mount"] == host.sh("blkid -p -o value -s UUID /dev/shared/right")
    assert len(uuids) == 3
    assert all(uuids.values()), uuids
    starts = host.sh("cat /srv/*/starts").split()
    lab.queue_peer("right")
    host.sh("systemctl stop right")
    lab.await_peer_as_holder("right")
    peer.sh(
        "lvchange --activate n shared/right; lvrename shared right original;"
        " lvcreate --yes --size 32M --name right shared; mkfs.ext4 -q /dev/shared/right;"
        " lvchange --activate n shared/right"
    )

    lab.release_peer("right")
    veto = f"{QueueStatus.CANNOT_START}{VETOED}srv-right.mount is another file system"
    lab.await_status(veto, "right")
    until(lambda: volumes(host) == {"shared-left", "secret"}, "the volumes are closed")
    assert "Connect that disk and reload systemd" in lab.ctl("doctor", None)
    mounted = "journalctl -b -o cat _PID=1 | grep -c '^Mounted srv-right.mount'"
    attempts = host.sh(mounted)
    time.sleep(_RETRY_S)
    assert host.sh(mounted) == attempts
    assert json.loads(lab.ctl("-o json units record right"))["mounts"] == record["mounts"]
    listing = peer.sh("lvchange --activate y shared/right; debugfs -R ls /dev/shared/right")
    assert "lost+found" in listing
    assert "starts" not in listing

    peer.sh("lvremove --yes shared/right; lvrename shared original right")
    host.sh("systemctl daemon-reload")
    lab.await_status("runs", "right")
    assert len(host.sh("cat /srv/*/starts").split()) == len(starts) + len(uuids)


def holder_shuts_down(lab, host, peer):
    """systemd orders the stop of some helpers after that of the agent, which waits for them."""
    console = host.shut_down()
    assert "systemd-cryptsetup@below.service: Deactivated successfully" in console
    problems = re.findall(r".*(?:ordering cycle|[Tt]imed out|(?:volume|setup)@.*Failed).*", console)
    # This unit deliberately has no ordering, so systemd stops it while LVM still refuses to.
    problems = [line for line in problems if "shared-volume@outer.service: Failed" not in line]
    assert not problems, problems
    peer.sh("e2fsck -fn /dev/disk/by-label/plain")


SCENARIOS = (
    standby_starts_units,
    standby_reboots,
    standby_loses_the_disk,
    standby_takes_over,
    holder_finds_the_same_helpers,
    forced_check,
    set_leaves_and_returns,
    standby_has_another_volume,
    holder_shuts_down,
)
