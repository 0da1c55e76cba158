"""Unfinished work: a reboot waits for it, and a job that a power cut interrupts is repeated."""

import pytest

JOB = "[Service]\nType=oneshot\nExecStart=/bin/sleep 1000\n"
REBOOT = ("raftctl", "reboot", "--wait", "0")
pytestmark = pytest.mark.long


def start_job(machine):
    machine.write("/etc/systemd/system/backup.service", JOB)
    machine.sh("raftctl once --install backup --every 20h --retry 1")
    machine.sh("systemctl start --no-block backup")


def test_a_reboot_waits_for_jobs_and_inhibitors_and_keeps_dpkg_out(three_hosts):
    host = three_hosts["node1"]

    def waits_for(words, unit):
        refused = host.run(*REBOOT, check=False)
        assert (refused.returncode, words in refused.stderr) == (6, True), refused
        assert "drained" not in refused.stdout
        host.run("systemctl", "stop", unit)

    host.sh("systemctl enable raftd-reboot.timer")
    host.sh("echo InhibitDelayMaxSec=100 >>/etc/systemd/logind.conf")
    host.sh("systemctl restart systemd-logind")
    start_job(host)
    host.until("raftctl jobs backup | grep running")
    waits_for("the job backup.service is running", "backup")
    host.sh("systemd-run -u report raftctl once report --every 1d -- sleep 1000")
    host.until("raftctl jobs report | grep running")
    waits_for("the job report is running", "report")
    for mode in ("block", "delay"):
        host.sh(f"systemd-run -u {mode} systemd-inhibit --what=shutdown --mode={mode} sleep 1000")
        host.until(f"systemd-inhibit --list | grep {mode}")
    waits_for("inhibits a shutdown", "block")
    host.run("systemd-run", "raftctl", "once", "boot", "--every", "1d", "--", *REBOOT)
    host.until("loginctl show-session | grep PreparingForShutdown=yes")
    assert "lock" in host.sh("sleep 2; ! dpkg --configure -a 2>&1")
    host.run("systemctl", "stop", "--no-block", "delay", check=False)
    host.wait_for_reboot()


@pytest.mark.parametrize("missing", ["systemd-logind", "dbus.socket dbus"])
def test_a_reboot_waits_for_a_failing_query_but_not_for_a_missing_logind(three_hosts, missing):
    host = three_hosts["node1"]
    host.sh("systemctl enable raftd-reboot.timer; systemctl start systemd-logind")
    host.sh("touch /run/reboot-required")
    for program, queried in (("busctl", "logind"), ("systemctl", "systemd")):
        host.sh(f"mkdir /run/{program}; ln -s /bin/false /run/{program}/{program}")
        output = host.sh(f"PATH=/run/{program}:$PATH raftctl reboot --when-needed")
        assert output.startswith(f"cannot query {queried}: {program} failed")
    host.sh(f"systemctl mask {missing}")
    host.power_off()
    host.power_on()
    host.until("raftctl status | grep 'any one node'")
    host.run("systemd-run", "raftctl", "reboot", check=False)
    host.wait_for_reboot()


def test_a_job_that_is_lost_with_its_host_is_repeated_on_another(three_hosts):
    first, second, _ = three_hosts.values()
    start_job(first)
    second.until("raftctl jobs | grep running")
    first.sh("systemctl restart raftd@node1")
    second.until("raftctl kv get raftd/boots/node1")
    assert "running" in second.out("raftctl", "jobs")
    first.power_off()
    second.until("raftctl jobs | grep 'lost: node1 does not respond'")
    first.power_on()
    second.until("raftctl jobs | grep 'lost: node1 has rebooted'")
    start_job(second)
    first.until("raftctl jobs | grep 'node2.*running'")
