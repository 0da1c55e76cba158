"""Health checks, side jobs and the notify command with the real systemd."""

from __future__ import annotations

import pytest

from tests.hosts.package.elected import ELECT, RUNS, install
from tests.hosts.package.findings import findings
from tests.hosts.package.suites import ONLY_THE_FIRST_IS_SHORT

FILE = "/etc/raftd/units/app.toml"
NOTIFY = """notify = '''
echo "$RAFTD_EVENT $RAFTD_UNIT $RAFTD_NODE $HOME" | tee -a /run/events
test ! -e /run/hangs || sleep 999'''
notify_timeout = 3
"""
CHECK = '[check]\ncommand = "! cat /run/sick"\ninterval = 0.2\ngrace = "1h"\ntimeout = 20\n'
JOB = "[Unit]\nPartOf=app.service\n[Service]\nType=oneshot\nExecStart=test ! -e /run/full\n"


def start(host, settings):
    install(host)
    host.sh("mkdir -p /etc/raftd/units")
    host.write(FILE, settings)
    host.sh(f"systemctl start raftd@node1; systemctl enable --now {ELECT}")
    host.until(f"raftctl units | grep {RUNS}")


@pytest.mark.parametrize("system", ONLY_THE_FIRST_IS_SHORT, indirect=True)
def test_an_invalid_file_and_new_processes_do_not_weaken_the_check(host):
    start(host, NOTIFY + CHECK)
    host.sh(f"systemctl reload {ELECT}")
    host.until(f"journalctl -u {ELECT} | grep -c 'running here' | grep 2")
    for invalid in (f"stop_time = 13.9\n{CHECK}", f"{CHECK}intervall = 1\n"):
        host.write(FILE, invalid)
        host.sh(f"! systemctl reload {ELECT}")
    assert host.sh("cat /run/events").split() == ["start", "app.service", "node1", "/root"]
    host.sh(f"systemctl kill -s KILL --kill-whom=main {ELECT}; echo overloaded >/run/sick")
    host.until(f"journalctl -u {ELECT} | grep 'health check failed: status 1: overloaded'")
    host.until("grep 'stop app.service node1' /run/events")
    host.sh("rm /run/sick")
    host.until("raftctl doctor | grep intervall")


@pytest.mark.long
def test_failed_commands_and_useless_settings_are_findings_and_stop_nothing(host):
    host.write("/etc/systemd/system/job.service", JOB)
    host.sh("mkdir -p /etc/raftd/units; touch /run/hangs /run/full /etc/raftd/units/ap.toml")
    start(host, f'{NOTIFY}[check]\ncommand = "pgrep -f app || true"')
    invocation = host.show("app", "InvocationID")
    host.sh("! systemctl start job")
    for code in ("notify-failed", "side-job-failed", "settings-unused", "service-setup"):
        host.until(f"raftctl -o json doctor | grep {code}")
    assert "its check uses `pgrep -f`" in findings(host)["service-setup", "app.service"]["cause"]
    host.sh(f"journalctl -u {ELECT} | grep 'start app.service node1'")
    host.write(FILE, NOTIFY)
    host.sh(f"rm /run/full /etc/raftd/units/ap.toml; systemctl start job; systemctl reload {ELECT}")
    host.until("raftctl status --check")
    assert host.show("app", "InvocationID") == invocation
    host.sh(f"systemctl stop {ELECT}")
    host.until(f"journalctl -u {ELECT} | grep 'failed for stop (killed after 3 s)'")


@pytest.mark.long
def test_an_agent_that_dies_during_a_slow_validation_is_replaced_in_time(host):
    start(host, CHECK)
    invocation, pid = host.show("app", "InvocationID"), host.show(ELECT, "MainPID")
    host.sh("systemd-run flock /run/raftd-elect/validate.turn sleep 999")
    host.until("! flock -n /run/raftd-elect/validate.turn true")
    host.sh(f"systemctl reload --no-block {ELECT}")
    host.until(f"systemctl is-active {ELECT} | grep reloading")
    host.sh(f"kill -9 {pid}")
    host.until(f"journalctl -u {ELECT} | grep -c 'running here' | grep 2")
    assert host.show("app", "InvocationID") == invocation


@pytest.mark.long
def test_reset_failed_clears_the_flapping_finding(host):
    passes_once = "test ! -e /run/sick || mkdir /run/$(systemctl show -P InvocationID app)"
    start(host, f'[check]\ncommand = "{passes_once}"\ninterval = 0.2')
    host.sh("touch /run/sick")
    host.until("raftctl doctor | grep flapping")
    host.sh("rm /run/sick")
    host.until(f"raftctl units | grep {RUNS}")
    assert [*findings(host)] == [("service-flapping", "app.service")]
    assert "node1" in host.sh("raftctl units reset-failed app")
    host.until("raftctl status --check")
