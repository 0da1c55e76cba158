"""The scenarios, which run in the order of `SCENARIOS`. The first guest begins with all sets."""

import re
import shlex

from tests.hosts.disks.lab import note, until
from tests.hosts.shared_disk.lab import DISK, SETS, section

_RELATED = re.compile(r"srv-|dev-|systemd-(fsck|makefs|growfs|cryptsetup)@|.*-volume@|.*quota.*service")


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


def start_everything(standby, writes):
    """Start and restart each related unit. The standby's count of writes must stay `writes`."""
    units = related_units(standby)
    assert {"shared-volume@outer.service", "systemd-cryptsetup@below.service"} <= set(units)
    # The plain mount comes first, because it cannot wait for a device if its guards are wrong.
    for names in (["srv-plain.mount"], units):
        for verb in ("start", "restart"):
            # systemctl makes a separate transaction for each unit.
            command = f"systemctl {verb} {shlex.join(names)}"
            standby.sh(command)
            extra = standby.writes() - writes
            assert not extra, f"`{command}` on the standby caused {extra} writes"
    assert not volumes(standby)
    assert standby.sh("systemctl list-jobs --no-legend 'dev-*'") == ""
    note(f"  {standby.name} started and restarted {len(units)} units without a write")


def standby_starts_units(lab, first, second):
    assert first.writes() > 0
    start_everything(second, writes=0)


def standby_reboots(lab, first, second):
    """The services are enabled, as by a deployment tool, so the boot tries to start them."""
    second.sh(f"systemctl add-wants --no-reload multi-user.target {' '.join(SETS)}")
    second.reboot()
    second.sh(f"systemctl disable {' '.join(SETS)}")
    lab.await_health()
    assert second.writes() == 0
    assert not volumes(second)


def holder_finds_the_same_helpers(lab, first, second):
    """A package upgrade looks for them while the file systems are mounted."""
    first.sh("rm /etc/raftd/elected/*.storage")
    for name in SETS:
        first.sh(f"raftctl elect --prepare {name}")
    on_holder, on_standby = lab.both("cut -d ' ' -f 1 /etc/raftd/elected/*.storage")
    assert on_holder == on_standby, f"{on_holder}\n\ndiffers from\n\n{on_standby}"


def standby_loses_the_disk(lab, first, second):
    second.sh("echo 1 >/sys/block/sda/device/delete")
    expected = {"/dev/disk/by-label/plain", *(f"{DISK}-part{number}" for number in (2, 3, 4))}

    def is_reported():
        reports = lab.ctl("kv range raftd/agents/")
        return set(re.findall(r"the device (\S+) is missing", reports)) == expected

    until(is_reported, "the agents report exactly the disk's devices")
    until(lambda: "is missing" in str(lab.findings()), "a finding reports the device")
    second.sh("echo '- - -' | tee /sys/class/scsi_host/*/scan")
    lab.await_health()
    assert second.writes() == 0


def sets_move(lab, first, second):
    """Two sets use one volume group on different hosts. A former holder stops writing."""
    lab.move("left", second)
    assert volumes(second) == {"shared-left", "secret"}
    assert "shared-left" not in volumes(first)
    lab.await_holder(first, "right")
    lab.move("right", second)
    assert not volumes(first)
    lab.await_health()
    start_everything(first, first.writes())


def holder_reboots(lab, first, second):
    """The sets return to the first guest, which checks all six file systems again."""
    count = "journalctl -b -o cat _PID=1 | grep -c '^Finished systemd-fsck@'"
    checks = int(first.sh(count))
    second.reboot()
    lab.await_holder(first, *SETS)
    lab.await_health()
    assert int(first.sh(count)) == checks + 6
    assert first.sh("cat /srv/*/starts").split() == ["host1", "host2", "host1"] * 6


def forced_check(lab, first, second):
    """The manual's check finds no error, and causes no failover."""
    writes = second.writes()
    commands = re.findall(r"(?m)^# (.*)", section("Force a file system check", "left"))
    first.sh("\n".join(commands).replace("e2fsck -f", "e2fsck -fn"))
    lab.await_health()
    assert second.writes() == writes


def set_is_removed(lab, first, second):
    for guest in (second, first):
        guest.sh("raftctl --timeout 60 units remove left")
    assert "secret" not in volumes(first)
    first.sh("systemctl start left; mountpoint /srv/secret")


SCENARIOS = (
    standby_starts_units,
    standby_reboots,
    holder_finds_the_same_helpers,
    standby_loses_the_disk,
    sets_move,
    holder_reboots,
    forced_check,
    set_is_removed,
)
