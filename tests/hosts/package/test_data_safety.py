"""A service never starts where it would corrupt or lose data, and every veto has an exit."""

from __future__ import annotations

import json
import re
import shutil

import pytest

from tests.compatibility.upgrade.history import V0_7_0
from tests.hosts.package import earlier
from tests.hosts.package.elected import install_local_database, moves_from
from tests.hosts.package.findings import findings
from tests.hosts.package.loop_disks import (
    MOUNT,
    connect,
    is_mounted,
    loop_disk,
    never_mounted_twice,
    writers,
)
from tests.hosts.package.sets import SLEEPS, active, install
from tests.hosts.package.suites import ONLY_THE_FIRST_IS_SHORT
from tests.hosts.package.units_command import UNITS, refused, units
from tests.support.waiting import wait_until

ADD_DB = "add db --accept no-failover"
PATIENCE_S = 90


def starts(host, name):
    return int(host.sh(f"cat /var/{name}-starts 2>/dev/null | wc -l"))


def add_shop(first, second):
    """Run shop.service with local data on the first host, and set it up on the second too."""
    for host in (first, second):
        install_local_database(host, "shop")
        units(host, "add shop --accept no-failover")
        assert "Local data /var/lib/shop" in host.sh("raftctl units record shop")
    assert "its data in /var/lib/shop is on node1" in veto(second, "shop")


def add_db(disk, *hosts):
    for host in hosts:
        connect(host, disk)
        units(host, ADD_DB)
    assert writers(hosts[0]) == [hosts[0].name]


def veto(host, unit):
    """Wait until the host's agent refuses to start the unit, and return its reason."""

    def reason():
        shown = json.loads(host.until(f"sleep 0.5; raftctl -o json units show {unit}"))
        states = {candidate["node"]: candidate["state"] for candidate in shown["hosts"]}
        return states.get(host.name, "").partition("cannot start: ")[2]

    return wait_until(reason, f"{host.name} refuses to start {unit}", PATIENCE_S)


def command_in(message):
    """Return the last command that a message quotes."""
    return re.findall("`(.*?)`", message)[-1]


def wait_for_finding(host, code, subject):
    host.until(f"raftctl -o json doctor | grep '\"{code}\"'", PATIENCE_S)
    return findings(host)[code, subject]


@pytest.mark.parametrize("system", ONLY_THE_FIRST_IS_SHORT, indirect=True)
def test_units_add_refuses_an_unsafe_setup_until_its_risk_is_accepted(disk, host):
    connect(host, disk)
    install_local_database(host, "shop")
    other_user = f"[Unit]\nRequiresMountsFor=/srv/data\n{SLEEPS}"
    container = "[Service]\nExecStart=/usr/bin/docker run web\n"
    install(host, {"mail.service": other_user, "web.service": container})
    host.until("raftctl kv put up 1")
    host.sh("systemctl start shop")

    error = refused(host, "add shop")
    assert re.search("/var/lib/shop .*raftctl disks add.*--accept local-data", error)
    assert re.search(f"{MOUNT} .*--fence.*--accept unfenced-disk", refused(host, "add db"))
    assert re.search("a slice.*--accept unprotected-container", refused(host, "add web"))
    assert "raftd/sets/" not in host.sh("raftctl kv range raftd/ -o json")
    assert active(host, "shop", "db", MOUNT) == ["shop"]

    assert units(host, "add shop --accept local-data")["accepted"] == ["local-data"]
    assert not units(host, "add shop")["changed"]
    assert starts(host, "shop") == 1
    assert "does not fail over automatically" in str(units(host, ADD_DB)["warnings"])
    assert writers(host) == [host.name]
    error = refused(host, "add mail --accept unfenced-disk")
    assert f"both need {MOUNT}" in error


@pytest.mark.long
def test_a_host_that_lacks_the_mount_starts_the_service_only_when_it_has_it(disk, three_hosts):
    first, second, _ = three_hosts.values()
    add_db(disk, first)
    connect(second, disk)
    second.sh(f"mv {UNITS}/{MOUNT} /root; systemctl daemon-reload")
    assert f"its data is on {MOUNT}" in refused(second, "add db")
    second.sh("systemctl enable --now raftd-elect@db")
    assert f"its data is on {MOUNT}" in veto(second, "db")
    refused(first, "move db node2")

    first.sh("systemctl stop raftd-elect@db")
    second.sh("sleep 10; test ! -e /srv/data/rows")
    second.sh(f"mv /root/{MOUNT} {UNITS}; systemctl daemon-reload")
    assert writers(second) == ["node1", "node2"]


@pytest.mark.long
def test_a_host_with_another_file_system_at_the_mount_point_does_not_start(disk, three_hosts):
    first, second, third = three_hosts.values()
    add_db(disk, first)
    first.until("raftctl units record db | grep UUID")
    with loop_disk() as own_disk:
        connect(second, own_disk)
        assert "is another file system" in refused(second, "add db")
        second.sh("systemctl enable --now raftd-elect@db")
        reason = veto(second, "db")
        assert "is another file system" in reason
        assert "no failover" in wait_for_finding(third, "service-local-data", "db.service")["cause"]

        first.sh("systemctl stop raftd-elect@db")
        second.sh("sleep 10")
        assert not is_mounted(second)
        third.sh(command_in(reason))
        assert writers(second) == ["node2"]
        second.sh("systemctl stop raftd-elect@db")


@pytest.mark.long
def test_a_service_stays_with_its_local_data_in_a_drain_and_a_partition(three_hosts):
    first, second, third = three_hosts.values()
    add_shop(first, second)
    for host in (first, second):
        host.write(f"{UNITS}/web.service", SLEEPS)
        units(host, "add web")
    assert "no failover" in wait_for_finding(third, "service-local-data", "shop.service")["cause"]
    refused(first, "move shop node2")
    drain = first.run("raftctl", "drain", "--strict", check=False)
    assert drain.returncode != 0, drain
    assert "shop.service" in drain.stderr
    first.sh("raftctl undrain; raftctl units move web node1")
    assert starts(first, "shop") == 1

    three_hosts.cut("node1")
    second.until("systemctl is-active web", PATIENCE_S)
    second.sh("sleep 10")
    assert active(first, "shop") == []
    three_hosts.heal("node1")
    first.until("systemctl is-active shop", PATIENCE_S)
    assert starts(second, "shop") == 0

    # The administrator copies the data, and says so.
    first.sh("systemctl stop raftd-elect@shop")
    third.sh(command_in(veto(second, "shop")))
    second.until("systemctl is-active shop")
    first.sh("systemctl start raftd-elect@shop")
    assert "is on node2" in veto(first, "shop")


@pytest.mark.long
def test_an_unfenced_disk_passes_only_by_release_in_a_partition(disk, three_hosts):
    first, second, _ = three_hosts.values()
    add_db(disk, first, second)
    first.sh("systemd-run -u shell sh -c 'cd /srv/data && exec sleep 7778'")
    first.until("readlink /proc/$(systemctl show shell -P MainPID)/cwd | grep /srv/data")
    with never_mounted_twice(three_hosts):
        three_hosts.cut("node1")
        assert f"node1 may still use {MOUNT}" in veto(second, "db")
        second.sh("sleep 10")
        assert not is_mounted(second)
        assert not is_mounted(first), "the shell keeps the disk mounted"
        three_hosts.heal("node1")
        holder = moves_from("none", second)
        assert writers(three_hosts[holder]) == ["node1", holder]


@pytest.mark.long
def test_after_a_power_cut_an_unfenced_disk_waits_for_the_confirmation(disk, three_hosts):
    first, second, third = three_hosts.values()
    add_db(disk, first, second)
    assert "--fence" in wait_for_finding(third, "service-manual-failover", "db.service")["cause"]
    assert "node1 is not off" in refused(third, "record db --confirm-off node1")
    with never_mounted_twice(three_hosts):
        three_hosts.power_off("node1")
        command = command_in(veto(second, "db"))
        assert command == "raftctl units record db.service --confirm-off node1"
        second.sh("sleep 10")
        assert not is_mounted(second)
        third.sh(command)
        assert writers(second) == ["node1", "node2"]

        three_hosts.power_on("node1")
        first.until("raftctl units move db node1", PATIENCE_S)
        assert writers(first) == ["node1", "node2", "node1"]


@pytest.mark.long
def test_a_move_stops_the_other_users_of_the_disk(disk, three_hosts):
    first, second, _ = three_hosts.values()
    dump = "[Unit]\nRequiresMountsFor=/srv/data\n[Service]\nType=oneshot\nExecStart=sleep inf\n"
    first.write(f"{UNITS}/dump.service", dump)
    add_db(disk, first, second)
    first.sh("systemctl start --no-block dump")
    first.sh("systemd-run -u shell -p WorkingDirectory=/ sh -c 'cd /srv/data && exec sleep inf'")
    first.sh("systemd-run -u bystander sleep inf")
    first.sh("sleep 10")  # The agent examines its set again.
    assert first.has_processes("dump.service")
    assert first.has_processes("shell.service")
    with never_mounted_twice(three_hosts):
        first.sh("raftctl units move db node2")
        assert writers(second) == ["node1", "node2"]
    assert not is_mounted(first)
    assert not first.has_processes("dump.service")
    assert active(first, "shell", "bystander") == ["bystander"]


@pytest.mark.long
def test_a_shutdown_stops_a_user_of_the_disk_that_is_ordered_before_the_agent(disk, host):
    """systemd stops such a unit, for example systemd-growfs@, only after the agent has exited."""
    order = "DefaultDependencies=no\nConflicts=shutdown.target\nBefore=sysinit.target\n"
    host.write(f"{UNITS}/early.service", f"[Unit]\nRequiresMountsFor=/srv/data\n{order}{SLEEPS}")
    connect(host, disk)
    host.sh("systemctl start raftd@node1")
    units(host, ADD_DB)
    host.sh("systemctl start early")
    host.run("systemctl", "poweroff", check=False)
    wait_until(host.is_off, "the host is off", PATIENCE_S)
    journal = host.whole_journal()
    events = ("Stopped early.service", f"Unmounted {MOUNT}", "Stopped raftd-elect@db")
    places = [journal.rindex(event) for event in events]
    assert places == sorted(places)


@pytest.mark.long
def test_the_stop_of_a_bind_mount_from_the_root_file_system_kills_nothing_else(three_hosts):
    first, second, _ = three_hosts.values()
    for host in (first, second):
        host.sh("mkdir /srv/data /var/data; echo text >/var/data/file")
        host.write(f"{UNITS}/{MOUNT}", "[Mount]\nWhat=/var/data\nWhere=/srv/data\nOptions=bind\n")
        host.write(f"{UNITS}/web.service", f"[Unit]\nRequiresMountsFor=/srv/data\n{SLEEPS}")
        host.sh("systemctl daemon-reload")
        host.sh("systemd-run -u bystander sh -c 'cd /var/data && exec sleep inf 3<>file'")
        units(host, "add web")
    others = ("bystander", "dbus", "systemd-journald", "systemd-networkd")
    before = [host.show(unit, "MainPID") for host in (first, second) for unit in others]
    assert is_mounted(first)

    first.sh("raftctl units move web node2")
    assert (is_mounted(first), is_mounted(second)) == (False, True)
    three_hosts.cut("node2")
    first.until("systemctl is-active web", PATIENCE_S)
    assert active(second, "web") == []
    assert [host.show(unit, "MainPID") for host in (first, second) for unit in others] == before


@pytest.mark.long
def test_a_host_with_local_data_reboots_only_if_the_outage_is_accepted(three_hosts):
    first, second, third = three_hosts.values()
    add_shop(first, second)
    first.sh(f"mkdir {UNITS}/raftd-reboot.service.d")
    first.write(f"{UNITS}/raftd-reboot.service.d/w.conf", "[Service]\nEnvironment=WINDOW=never\n")
    first.sh("systemctl enable --now raftd-reboot.timer; touch /run/reboot-required")
    first.until("raftctl status | grep 'any one node'")
    wait_for_finding(first, "service-local-data", "shop.service")

    refusal = first.run("raftctl", "reboot", check=False)
    assert (refusal.returncode, "--accept-outage" in refusal.stderr) == (6, True), refusal
    assert ("reboot-blocked", "node1") not in findings(third)
    assert "would interrupt shop.service" in first.sh("raftctl reboot --when-needed")
    blocked = wait_for_finding(third, "reboot-blocked", "node1")
    assert "raftctl reboot --accept-outage" in json.dumps(blocked)
    assert not first.has_rebooted()

    first.sh("systemd-run raftctl reboot --accept-outage")
    first.wait_for_reboot()
    first.until("systemctl is-active shop", PATIENCE_S)
    first.until("raftctl reboot --when-needed; raftctl reboot --status | grep 'no reboot'")
    wait_for_finding(third, "service-local-data", "shop.service")
    assert ("reboot-blocked", "node1") not in findings(third)
    assert (starts(first, "shop"), starts(second, "shop")) == (2, 0)


def install_everywhere(hosts, package):
    """Install a package on one host after the other, and restart the nodes and reload the agents.
    Return what the installation has printed on node1."""
    printed = {}
    for node, host in hosts.items():
        printed[node] = host.sh(f"dpkg -i /shared/{package} 2>&1")
        assert "will fail" not in printed[node]
        host.sh(f"systemctl restart raftd@{node}")
        host.until("raftctl status | grep 'any one node'", PATIENCE_S)
        host.sh("systemctl reload 'raftd-elect@*.service'")
    return printed["node1"]


@pytest.mark.long
@pytest.mark.parametrize("old_hosts", [V0_7_0], indirect=True)
def test_an_upgrade_protects_running_sets_and_can_be_rolled_back(disk, old_hosts, shared):
    first, second, third = old_hosts.values()
    shutil.copy(earlier.package_of(V0_7_0), shared / "without-records.deb")
    names = ("shop", "sessions", "db")
    for host in (first, second):
        connect(host, disk)
        install_local_database(host, "shop")
        install_local_database(host, "sessions")
        for name in names:
            units(host, f"add {name}")
    third.until("raftctl doctor | grep '/var/lib/sessions on node1'")
    third.until("raftctl doctor | grep '/var/lib/shop on node1'")
    third.sh("raftctl mute service-local-data sessions")
    third.sh("raftctl mute service-local-data shop --for 1h")
    runs = [first.show(name, "InvocationID") for name in names]

    with never_mounted_twice(old_hosts):
        printed = install_everywhere(old_hosts, "raftd.deb")
        assert "raftctl units record shop.service" in printed
        assert "raftctl units record db.service" in printed
        assert "raftctl units record sessions.service" not in printed
        assert "its data in /var/lib/shop is on node1" in veto(second, "shop")
        wait_for_finding(third, "service-manual-failover", "db.service")
        third.until("raftctl units record sessions | grep 'Claim *node1'")
        third.sh("raftctl unmute service-local-data sessions")
        assert units(third, "record sessions")["accepted"] == ["local-data"]
        assert units(third, "record shop")["accepted"] == []
        assert [first.show(name, "InvocationID") for name in names] == runs
        third.sh("raftctl units move sessions node2; raftctl units move sessions node1")
        runs = [first.show(name, "InvocationID") for name in names]

        install_everywhere(old_hosts, "without-records.deb")
        assert [first.show(name, "InvocationID") for name in names] == runs
        assert starts(second, "shop") == 0
        third.until("raftctl units move db node2")
        assert writers(second) == ["node1", "node2"]

        # The record still names node1, but the host that runs the set replaces that claim.
        install_everywhere(old_hosts, "raftd.deb")
        third.until("raftctl units record db | grep 'Claim *node2'")
        assert writers(second) == ["node1", "node2"]
