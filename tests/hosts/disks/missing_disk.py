"""The scenario in which a unit lacks the dependency on its disk."""

from tests.hosts.disks.lab import ALLOCATE, until
from tests.hosts.disks.scenarios import scenario

_FORGET = "sed -i /RequiresMountsFor/d /etc/systemd/system/writer.service; systemctl daemon-reload"
_CTL = "raftctl --timeout 20"
_SEPARATE = f"{_CTL} disks separate log writer --yes"
_ENTRY = "kv get raftd/disk-users/writer.service/log"


@scenario
def missing_disk(lab, a, b):
    """The standby refuses to start on its own directory until `--disk` repairs the unit."""
    b.sh(f"{_FORGET}; systemctl reload raftd-elect@writer; {ALLOCATE.format('/srv/log')}")
    lab.await_finding("service-no-standby", "its data is on the disk log")
    assert "is using log" in b.sh(_SEPARATE, 6)
    a.power_off()
    lab.await_finding("service-down", "raftctl disks separate log writer")
    lab.assert_silent()
    assert f"{a.name} has no running agent" in b.sh(_SEPARATE.removesuffix("--yes"), 6)
    b.sh("cmp -n 4096 /srv/log/lines /dev/zero; rm /srv/log/lines")
    b.sh(f"{_CTL} units set writer --disk log")
    lab.await_write(b)
    assert "Unchanged" in b.sh(f"{_CTL} units add writer")
    lab.restore()
    lab.settle()

    for each in (a, b):
        each.sh(f"{_CTL} units remove writer")
    b.sh("test ! -e /etc/systemd/system/writer.service.d/raftd-units.conf")
    assert "--disk log" in b.sh(f"{_CTL} units add writer", 6)
    b.sh(_SEPARATE)
    lab.assert_silent()
    lab.ctl(_ENTRY, 5)
    b.sh(f"{_CTL} units add writer --dry-run")

    lab.install_writer(b)
    lab.both("systemctl daemon-reload; systemctl enable --now raftd-elect@writer; sync")
    until(lambda: "at start" in lab.ctl(_ENTRY, None), "the disk is recorded again")
