"""Elected sets with the real systemd: what belongs to one, the guard, refusals and holds."""

from __future__ import annotations

import json

import pytest

from tests.hosts.package.elected import ELECT, enable, moves_from, turns
from tests.hosts.package.sets import ADDRESS, SLEEPS, active, install

BOUND = f"[Unit]\nBindsTo={ADDRESS}\nAfter={ADDRESS}\n"
PART = "[Unit]\nPartOf=web.target\n"
WEB = {
    "web.target": "[Unit]\nWants=app.service app.socket side.service\n",
    "app.service": (
        f"{PART}{BOUND}RequiresMountsFor=/srv/own /srv/shared /srv/boot\n"
        "Requires=migrate.service\nAfter=migrate.service\n"
        "[Service]\nKillMode=process\nExecStart=sh -c 'sleep infinity & exec sleep infinity'\n"
    ),
    "app.socket": "[Socket]\nListenStream=/run/app.sock\n",
    "nightly.timer": "[Timer]\nOnCalendar=daily\nUnit=app.service\n",
    "side.service": PART + SLEEPS,
    "extra@.service": PART + SLEEPS,
    "migrate.service": "[Service]\nType=oneshot\nExecStart=sh -c 'echo ran >>/run/migrations'\n",
    "reader.service": f"[Unit]\nRequiresMountsFor=/srv/shared\n{SLEEPS}",
    "raftd-address@.service": SLEEPS,
}
FSTAB = "x /srv/own tmpfs noauto\nx /srv/shared tmpfs noauto\nx /srv/boot tmpfs defaults\n"
SET = {
    "web.target": "elected",
    "app.service": "part",
    "side.service": "part",
    "app.socket": "trigger",
    "nightly.timer": "trigger",
    ADDRESS: "address",
    "srv-own.mount": "mount",
}


def test_a_set_starts_fails_and_stops_as_a_whole_and_never_without_the_lock(host):
    host.write("/etc/fstab", FSTAB)
    install(host, WEB)
    host.sh("systemctl mask --now dbus.socket dbus.service systemd-logind")  # none is needed
    host.sh("systemctl enable --now raftd-elect@web.target")
    host.until("raftctl units | grep 'web.target  node1  runs'")
    host.sh("systemctl start reader")
    shown = json.loads(host.out("raftctl", "-o", "json", "units", "show", "web.target"))
    assert {each["unit"]: each["role"] for each in shown["set"]} == SET
    assert "raftd/units/side.service" in host.sh("raftctl -o json locks")
    assert host.sh("cat /run/migrations") == "ran"

    process = host.show("app", "MainPID")
    host.sh("systemctl kill --signal=KILL side")
    host.until(
        f"systemctl is-active side && systemctl show app -P MainPID | grep -vxE '0|{process}'"
    )

    host.sh("systemctl start extra@1; systemctl stop raftd-elect@web.target.service")
    assert active(host, *SET, "extra@1") == []
    assert host.sh("cat /sys/fs/cgroup/system.slice/app.service/cgroup.procs || true") == ""
    assert len(active(host, "srv-shared.mount", "srv-boot.mount", "reader")) == 3

    host.sh("systemctl add-wants multi-user.target side.service")
    host.power_off()
    host.power_on()  # raftd is not enabled, so the agent cannot get the lock
    host.run("systemctl", "restart", *SET)
    assert {host.show(each, "InactiveExitTimestampMonotonic") for each in SET} == {"0"}
    host.until("journalctl -u app | grep 'skipped.*raftd-elect/web.target'")

    host.sh("systemctl disable --now raftd-elect@web.target")
    host.until("systemctl start app && systemctl is-active app")


@pytest.mark.long
def test_a_part_that_exits_successfully_does_not_fail_the_set(host):
    helper = "[Unit]\nPartOf=app.service\n[Service]\nType=exec\nExecStart=true\n"
    app = f"[Unit]\nWants=helper.service\n{SLEEPS}ExecStartPost=sleep 2\n"
    install(host, {"helper.service": helper, "app.service": app})
    host.sh(f"systemctl start {ELECT}")
    host.until("raftctl units | grep 'node1  runs'")
    assert "has failed" not in host.journal("-u", ELECT)


@pytest.mark.long
def test_unsafe_sets_are_refused_with_advice_that_works(host):
    socket = "[Socket]\nListenStream=/run/s.sock\n[Install]\nWantedBy=sockets.target\n"
    units = {"a.service": BOUND + SLEEPS, "b.service": BOUND + SLEEPS, "s.socket": socket}
    units |= dict.fromkeys(("s.service", "loose.service", "raftd-address@.service"), SLEEPS)
    install(host, units | {"t.target": "[Unit]\nWants=loose.service systemd-journald.service\n"})
    host.sh("systemctl enable --now s.socket raftd-elect@a; systemctl start s")
    host.until("systemctl is-active a && systemctl start b")
    for name, unit, whole in (
        ("b", "b", "a.service"),
        ("s", "s", ""),
        ("t.target", "loose", "t.target"),
    ):
        assert host.run("systemctl", "start", f"raftd-elect@{name}", check=False).returncode != 0
        assert active(host, unit, "a") == ["a"]
        advice = host.run("raftctl", "units", "show", name, check=False).stderr
        for command in advice.split("`")[1::2]:
            if command == f"systemctl edit {unit}.service":
                assert f"PartOf={whole}" in advice
                install(
                    host, {f"{unit}.service": f"[Unit]\nPartOf={whole}\n{units[f'{unit}.service']}"}
                )
            else:
                host.sh(command)
        host.until(f"systemctl is-active {unit}")

    host.sh("mkdir -p /etc/raftd/units; printf 'ttl = 10\\nstop_time = 8' >/etc/raftd/units/s.toml")
    assert host.run("systemctl", "restart", "raftd-elect@s", check=False).returncode != 0
    host.until("journalctl -u raftd-elect@s | grep 's.toml: .*too little time to renew'")
    host.sh("dpkg --remove raftd; systemctl start a; systemctl is-active a")


@pytest.mark.long
def test_maintenance_mode_outlasts_a_stopped_node_and_a_power_cut(three_hosts):
    enable(three_hosts)
    first, second, _ = three_hosts.values()
    assert second.sh("raftctl units hold app") == "app.service is held on node1"
    assert second.run("raftctl", "units", "move", "app", "node2", check=False).returncode == 6
    first.sh("systemctl stop raftd@node1")
    second.until("raftctl units | grep 'agent is silent'")
    pending = second.run("raftctl", "units", "resume", "app", check=False)
    assert (pending.returncode, "power it off first" in pending.stderr) == (9, True)
    first.sh("systemctl start raftd@node1")
    second.until("raftctl units | grep 'node1  runs'")
    assert turns(three_hosts) == ["node1"]

    first.sh("raftctl units hold app; systemctl stop app")
    second.until("raftctl units | grep 'held, and stopped'")
    first.sh("systemctl start app; systemctl is-active app")
    first.power_off()
    second.until("raftctl units | grep 'agent is silent'")
    second.sh("raftctl units resume --force app")
    heir = moves_from("node1", second)
    first.power_on()
    first.until(f"systemctl show {ELECT} -P StatusText | grep '^{heir} has'")
    assert turns(three_hosts) == ["node1", "node1", heir]
