"""Elected units that are not one plain daemon, with the real systemd."""

from __future__ import annotations

import pytest

from tests.hosts.package.sets import ADDRESS, SLEEPS, active, elect, install

pytestmark = pytest.mark.long

SCRIPT = """#!/bin/sh
case $1 in start) sleep infinity & echo $! >/run/app.pid ;; stop) kill $(cat /run/app.pid) ;; esac
"""


def test_an_init_script_fails_when_its_daemon_is_gone(host):
    host.write("/etc/init.d/app", SCRIPT)
    host.write("/etc/init.d/rules", "#!/bin/sh\nsleep 1\n")
    host.sh("chmod +x /etc/init.d/*")
    elect(host, {})
    host.sh("systemctl restart app")
    elect(host, {}, "rules.service")
    host.sh("systemctl restart rules")
    assert "has failed" not in host.journal("-t", "raftd-elect")
    host.sh("kill -KILL $(cat /run/app.pid); rm /run/app.pid")
    host.until("test -e /run/app.pid")
    host.until("journalctl -t raftd-elect | grep 'app.service has failed (no process is left)'")


def test_a_stop_command_is_not_killed_if_nothing_else_can_stop_the_service(host):
    app = "[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=touch /run/tunnel\n"
    elect(host, {"app.service": f"{app}ExecStop=sleep 7\nExecStop=rm /run/tunnel\n"})
    host.sh("systemctl stop raftd@node1")
    host.until("systemctl is-active app | grep -E 'inactive|failed'")
    host.sh("test ! -e /run/tunnel")


def test_the_services_of_single_connections_stop_with_the_set(host):
    socket = "[Unit]\nPartOf=t.target\n[Socket]\nListenStream=127.0.0.1:7\nAccept=yes\n"
    units = {"t.target": "[Unit]\nWants=e.socket\n", "e.socket": socket, "e@.service": SLEEPS}
    elect(host, units, "t.target")
    host.sh("raftctl units hold t.target; raftctl units resume t.target")  # it has settled
    host.sh("bash -c ': </dev/tcp/127.0.0.1/7'")
    host.until("systemctl is-active 'e@*'")
    host.sh("systemctl stop raftd-elect@t.target.service")
    assert host.sh("systemctl list-units --no-legend --state=active 'e@*'") == ""


def test_an_address_that_has_left_a_running_set_can_join_another(host):
    wants = f"[Unit]\nWants={ADDRESS}\n{SLEEPS}"
    elect(host, {"app.service": wants, "raftd-address@.service": SLEEPS})
    process = host.show("app", "MainPID")
    install(host, {"app.service": SLEEPS})
    host.until("grep 'address 0' /etc/raftd/elected/app.service.set")
    assert "raftd-address" in host.sh("raftctl -o json locks")
    host.run("systemctl", "stop", ADDRESS)
    host.until("! raftctl -o json locks | grep raftd-address")
    elect(host, {"b.service": wants}, "b.service")
    assert (active(host, ADDRESS), host.show("app", "MainPID")) == ([ADDRESS], process)


def test_the_enabled_timer_of_a_side_job_moves_with_the_set(host):
    job = "[Unit]\nPartOf=app.service\nRequisite=app.service\n[Service]\nExecStart=true\n"
    timer = "[Timer]\nOnCalendar=yearly\n[Install]\nWantedBy=timers.target\n"
    install(host, {"backup.service": job, "backup.timer": timer})
    host.sh("systemctl enable backup.timer")
    elect(host, {"app.service": SLEEPS})
    assert active(host, "backup.timer") == ["backup.timer"]
    host.sh("systemctl stop raftd-elect@app; systemctl start backup.timer")
    assert active(host, "backup.timer") == []


def test_the_alias_of_a_disabled_unit_leads_to_its_real_name(host):
    install(host, {"app.service": f"{SLEEPS}[Install]\nAlias=nick.service\n"})
    host.sh("! systemctl enable --now raftd-elect@nick || systemctl is-failed raftd-elect@nick")
    advice = host.run("raftctl", "units", "show", "nick", check=False).stderr
    assert "an alias of app.service" in advice
    for command in advice.split("`")[1::2]:
        host.sh(command)
    host.until("systemctl is-active app")
