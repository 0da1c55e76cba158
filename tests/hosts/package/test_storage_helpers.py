"""Storage helpers with the real systemd. Containers have no device units, so the helpers are
stand-ins that log their starts and stops. `make test-lab LAB=shared_disk` tests the real ones."""

import shutil

import pytest

from tests.compatibility.upgrade.history import V0_5_0
from tests.hosts.package import earlier
from tests.hosts.package.sets import SLEEPS, active, install

FSCK = "systemd-fsck@dev-sdb1.service"
HELPER = """[Unit]
DefaultDependencies=no
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=sh -c 'echo start >>/run/helper.log'
ExecStop=sh -c 'mountpoint -q /srv/db || echo stop >>/run/helper.log'
"""


def units_of(name, helper=FSCK):
    mount = f"[Mount]\nWhat=tmpfs\nWhere=/srv/{name}\nType=tmpfs\n"
    return {
        helper: HELPER,
        f"srv-{name}.mount": f"[Unit]\nRequires={helper}\nAfter={helper}\n{mount}",
        f"{name}.service": f"[Unit]\nRequiresMountsFor=/srv/{name}\n{SLEEPS}",
    }


def take_log(host):
    return host.sh("touch /run/helper.log; cat /run/helper.log; rm /run/helper.log").split()


def become_standby(host):
    """The service `rival` stands for another host that has the lock."""
    host.until("raftctl kv put up 1")
    host.sh("systemd-run -u rival raftctl lock raftd/units/db.service -- sleep infinity")
    host.until("raftctl kv range raftd/units/ | grep db.service")
    host.sh("systemctl enable --now raftd-elect@db")


def become_holder(host):
    host.sh("systemctl stop rival")
    host.until("systemctl is-active db")


def is_guarded(unit):
    return f"systemctl show -P DropInPaths {unit} | grep zz-raftd"


def test_a_helper_runs_only_with_the_lock_and_again_when_the_set_returns(host):
    install(host, units_of("db"))
    become_standby(host)
    host.sh(f"systemctl restart db; systemctl start {FSCK}")
    assert take_log(host) == []
    assert f"Helper     {FSCK}" in host.sh("raftctl units show db")
    become_holder(host)
    host.sh("systemctl restart raftd-elect@db")
    host.until("systemctl is-active db")
    assert take_log(host) == ["start", "stop", "start"]
    host.sh("raftctl units remove db; systemctl start db")
    assert take_log(host) == ["stop", "start"]


@pytest.mark.long
def test_an_unfinished_check_is_killed_when_the_lease_cannot_be_renewed(host):
    endless = HELPER + "ExecStart=sleep infinity\nKillSignal=SIGWINCH\nTimeoutSec=infinity\n"
    install(host, units_of("db") | {FSCK: endless})
    host.sh("systemctl enable --now raftd-elect@db")
    host.until("grep start /run/helper.log")
    host.sh("systemctl stop raftd@node1")
    host.until(f"systemctl is-failed {FSCK}")
    assert active(host, "db", "srv-db.mount") == []


@pytest.mark.long
def test_a_shared_helper_is_reported_until_the_second_set_is_gone(host):
    install(host, units_of("db", "group.service") | units_of("web", "group.service"))
    become_standby(host)
    host.sh(is_guarded("group"))
    host.sh("raftctl units add web")
    host.until("systemctl is-active web")
    assert take_log(host) == ["start"]
    reported = "raftctl -o json doctor | grep 'group.service can run without the lock'"
    host.until(reported)
    host.sh("systemctl disable --now raftd-elect@web")
    host.until(f"{is_guarded('group')} && ! {reported} && grep stop /run/helper.log")


@pytest.mark.long
def test_an_offline_upgrade_guards_the_helpers_before_the_agent_starts(machine, shared):
    host = machine
    shutil.copy(earlier.package_of(V0_5_0), shared / "unguarded.deb")
    host.sh("dpkg -i /shared/unguarded.deb")
    install(host, units_of("db"))
    become_standby(host)
    host.until(is_guarded("srv-db.mount"))
    host.sh(f"systemctl restart db; systemctl stop {FSCK}")
    assert take_log(host) == ["start", "stop"]

    for unit in ("raftd-elect@db", "rival", "raftd@node1"):
        host.run("systemctl", "stop", unit)
    host.sh("dpkg -i /shared/raftd.deb")
    host.sh(f"systemctl restart db; systemctl start {FSCK}")
    assert take_log(host) == []

    host.sh("systemctl start raftd@node1 raftd-elect@db")
    host.until("systemctl is-active db")
    assert take_log(host) == ["start"]
