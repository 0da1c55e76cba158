"""A set stops completely, and a failed agent is replaced, with the real systemd."""

from __future__ import annotations

import pytest

from tests.hosts.package.sets import SLEEPS, active, elect

MOUNT = "[Mount]\nWhat=tmpfs\nWhere=/srv/data\nType=tmpfs\n"
NEEDS = "[Unit]\nRequiresMountsFor=/srv/data\n"


def test_a_reboot_stops_units_that_start_before_the_agent_and_keeps_their_order(host):
    note = "ExecStopPost=sh -c 'mountpoint -q /srv/data && echo %N mounted >>/root/stops || echo %N >>/root/stops'\n"  # noqa: E501
    early = "[Unit]\nPartOf=app.service\nDefaultDependencies=no\nConflicts=shutdown.target\n"
    units = {
        "app.service": f"{NEEDS}Wants=app.path disk.service\n{SLEEPS}ExecStop=sleep 1\n{note}",
        "app.socket": "[Socket]\nListenStream=/run/app.sock\n",
        "app.path": "[Path]\nPathExists=/run/never\n",
        "srv-data.mount": MOUNT,
        "disk.service": f"{early}Before=srv-data.mount\n{SLEEPS}{note}",
    }
    elect(host, units)
    host.run("systemctl", "enable", "raftd@node1")
    host.run("systemctl", "reboot", check=False)  # the shutdown may end it
    host.wait_for_reboot()
    assert host.sh("cat /root/stops") == "app mounted\ndisk"
    host.until("raftctl kv history raftd/services/app.service | grep 'its agent was stopped'")


@pytest.mark.long
def test_a_target_keeps_running_while_its_killed_or_frozen_agent_is_replaced(host):
    units = {
        "t.target": "[Unit]\nWants=a.service\n",
        "a.service": f"[Unit]\nPartOf=t.target\n{SLEEPS}",
    }
    elect(host, units, "t.target")
    agent, process = "raftd-elect@t.target.service", host.show("a", "MainPID")
    for signal in ("KILL", "STOP"):
        before = host.show(agent, "MainPID")
        host.sh(f"systemctl kill --signal={signal} {agent}")
        host.until(f"systemctl show {agent} -P MainPID | grep -vxE '0|{before}'")
        host.until(f"systemctl show {agent} -P StatusText | grep 'running here'")
        assert host.show("a", "MainPID") == process
    host.sh("systemctl restart raftd-elect@t.target")
    host.until(f"systemctl is-active {agent} && systemctl is-active a")
    host.sh("systemctl stop raftd-elect@t.target")
    host.until(f"systemctl is-active {agent} a | uniq | xargs | grep -x inactive")


@pytest.mark.long
def test_processes_that_leave_the_control_group_are_killed_too(host):
    away = "systemd-run -q --scope sh -c '(sleep 7771 &); exec sleep 7772'"
    host.write("/root/app", f"trap '' TERM; {away} & exec sleep 7773\n")
    elect(host, {"app.service": "[Service]\nExecStart=sh /root/app\n"})
    count = "grep -las 'sleep.777[123]' /proc/[0-9]*/cmdline | wc -l"
    host.until(f"test $({count}) = 3")
    host.sh("systemd-run sleep 7774; systemctl stop raftd@node1")
    host.until(f"test $({count}) = 0")
    host.sh("grep -las 'sleep.777[4]' /proc/[0-9]*/cmdline || test $? = 2")


@pytest.mark.long
def test_a_unit_outside_the_set_fails_without_its_mount(host):
    dump = f"{NEEDS}[Service]\nType=oneshot\nExecStart=mountpoint /srv/data\n"
    units = {"srv-data.mount": MOUNT, "app.service": NEEDS + SLEEPS, "dump@.service": dump}
    elect(host, units | {"dump.service": dump})
    host.sh("systemctl start dump dump@a; systemctl stop raftd-elect@app; systemctl start app")
    for unit in ("dump", "dump@a"):
        assert "Assertion" in host.run("systemctl", "start", unit, check=False).stderr
    assert active(host, "app", "srv-data.mount") == []
