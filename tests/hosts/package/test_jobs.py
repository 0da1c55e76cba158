"""`raftctl once --install`: where systemd starts a service, and that no error looks like a skip."""

from __future__ import annotations

import json

from tests.hosts.package.hosts import Hosts
from tests.hosts.package.machine import Machine

SERVICE = """
[Service]
Type=oneshot
User=daemon
PrivateNetwork=yes
ProtectSystem=strict
ExecStart=/bin/sh -c 'echo the job runs; exit 3'
"""
TIMER = """
[Timer]
OnActiveSec=1s
AccuracySec=1ms
"""


def install(machine: Machine, timeout_s: int = 30) -> None:
    machine.write("/etc/systemd/system/backup.service", SERVICE)
    machine.write("/etc/systemd/system/backup.timer", TIMER)
    machine.run("systemctl", "daemon-reload")
    machine.sh(f"raftctl --timeout={timeout_s} once --install backup.service --every 20h")


def result(machine: Machine) -> str:
    """Start the service while it has no active timer, and return its result."""
    machine.run("systemctl", "stop", "backup.timer")
    machine.run("systemctl", "start", "backup", check=False)
    return machine.show("backup", "Result")


def is_skipped(machine: Machine) -> bool:
    """systemd unloads a skipped service without a timer, and then reports it as successful."""
    before = machine.journal("--output=cat").count("is not due")
    return (
        result(machine) == "success"
        and machine.journal("--output=cat").count("is not due") > before
    )


def test_a_timer_on_three_hosts_runs_its_service_on_one(three_hosts: Hosts) -> None:
    for machine in three_hosts.values():
        install(machine)
    for machine in three_hosts.values():
        machine.run("systemctl", "start", "--no-block", "backup.timer")
    for machine in three_hosts.values():
        machine.until("journalctl -u backup | grep -E 'Failed to start|skipped'")
    ran = [node for node, each in three_hosts.items() if "the job runs" in each.journal()]
    assert len(ran) == 1
    run = json.loads(three_hosts["node1"].until("raftctl jobs backup -o json | grep result"))
    assert (run["node"], run["result"]) == (ran[0], "status 3")
    assert all(map(is_skipped, three_hosts.values()))

    retired, other = (each for node, each in three_hosts.items() if node not in ran)
    assert retired.run("raftctl", "once", "--uninstall", "backup").stderr == ""
    assert json.loads(other.sh("raftctl -o json kv get raftd/jobs/backup"))["lease"]
    assert json.loads(other.sh("raftctl -o json jobs backup")) == run
    assert is_skipped(other)

    first, *others = three_hosts
    install(three_hosts[first], timeout_s=2)
    for node in others:
        three_hosts.cut(node)
    three_hosts[first].until("! raftctl --timeout 1 kv put a b")
    assert result(three_hosts[first]) == "exit-code", "without a quorum, it fails"
    assert "backup.service" in three_hosts[first].out("systemctl", "--failed", "--plain")


def test_a_job_fails_instead_of_being_skipped_if_raftctl_cannot_run(host: Machine) -> None:
    host.run("systemctl", "start", "raftd@node1")
    host.until("raftctl kv put a b")
    install(host)
    assert result(host) == "exit-code"
    assert is_skipped(host)
    file = "/etc/systemd/system/backup.service.d/raftd-once.conf"
    host.sh(f"sed -i 's/ --every/ --evry/' {file}; systemctl daemon-reload")
    assert result(host) == "exit-code"
    assert "Unknown option '--evry'" in host.journal("--output=cat")
    install(host)
    for path in ("/usr/bin/raftctl", "/usr/lib/raftd/raftctl"):
        host.run("mv", path, "/root/away")
        assert result(host) == "exit-code", f"there is no {path}"
        assert host.journal("--output=cat").count("the job runs") == 1
        host.run("mv", "/root/away", path)
    host.run("raftctl", "once", "--uninstall", "backup.service")
    result(host)
    assert host.journal("--output=cat").count("the job runs") == 2


def test_an_extra_run_of_a_service_leaves_the_regular_run_to_its_timer(host: Machine) -> None:
    def wait_for_runs(count: int) -> dict:
        host.until(f"test $(raftctl jobs backup -o json | grep -c result) = {count}")
        host.until("systemctl show -P ActiveState backup | grep -Ex 'inactive|failed'")
        assert host.journal("--output=cat").count("the job runs") == count
        return json.loads(host.sh("raftctl jobs -o json"))

    host.run("systemctl", "start", "raftd@node1")
    host.until("raftctl kv put a b")
    service = f"[Unit]\nStartLimitIntervalSec=0\n{SERVICE}Restart=on-failure\n"
    host.write("/etc/systemd/system/backup.service", service)
    host.write("/etc/systemd/system/backup.timer", TIMER)
    host.run("systemctl", "daemon-reload")
    command = "raftctl once --install backup --every 20h --retry 1 --overdue 4d"
    test_command = host.sh(command).splitlines()[-1]
    assert json.loads(host.sh(f"{command} -o json"))["changed"] is False

    # The test fails, and Restart= retries it once. Neither run begins a period.
    host.run("sh", "-c", test_command, check=False)
    tested = wait_for_runs(2)
    assert (tested["extra"], tested["overdue_ms"]) == (True, 4 * 86_400_000)
    assert host.sh("raftctl jobs").split()[-1] == "now"

    # The timer leaves a permit alone.
    host.sh("raftctl jobs backup --rerun; systemctl start backup.timer")
    regular = wait_for_runs(4)
    assert "extra" not in regular
    assert is_skipped(host), "the regular run has ended the permit"

    assert "`systemctl start backup.service`" in host.sh("raftctl jobs backup --rerun")
    host.run("systemctl", "start", "backup", check=False)
    repeated = wait_for_runs(5)
    assert (repeated["extra"], repeated["due_ms"]) == (True, regular["due_ms"])
    refused = host.run(
        "sh", "-c", "runuser -u daemon -g raftd -- raftctl jobs backup --rerun", check=False
    )
    assert (refused.returncode, "use sudo" in refused.stderr) == (7, True)


def test_a_catch_up_start_leaves_the_regular_run_to_the_schedule(host: Machine) -> None:
    def wait_for_runs(count: int) -> dict:
        host.until(f"test $(raftctl jobs backup -o json | grep -c result) = {count}")
        host.until("systemctl show -P SubState backup.timer | grep -x waiting")
        return json.loads(host.sh("raftctl jobs -o json"))

    def activate_timer(*offsets_s: int) -> None:
        """Start a daily timer that has not fired for days, with times relative to now."""
        timer = "[Timer]\nPersistent=true\nAccuracySec=1ms\nRandomizedDelaySec=2s\n"
        for offset_s in offsets_s:
            timer += host.sh(f"date -d '{offset_s} seconds' +OnCalendar=%T").strip() + "\n"
        host.run("systemctl", "stop", "backup.timer")
        host.write("/etc/systemd/system/backup.timer", timer)
        host.sh("mkdir -p /var/lib/systemd/timers")
        host.sh("touch -d '3 days ago' /var/lib/systemd/timers/stamp-backup.timer")
        host.sh("systemctl daemon-reload; systemctl start backup.timer")

    host.sh("ln -sf /usr/share/zoneinfo/Asia/Tokyo /etc/localtime")
    host.run("systemctl", "start", "raftd@node1")
    host.until("raftctl kv put a b")
    install(host)
    activate_timer(-21 * 3600)
    assert wait_for_runs(1)["extra"]

    # A second catch-up start is skipped, and the scheduled start runs the job.
    activate_timer(-21 * 3600, 15)
    host.until("journalctl -u backup | grep 'is not due'")
    assert "extra" not in wait_for_runs(2)
    assert (
        "backup.timer still starts" in host.run("raftctl", "once", "--uninstall", "backup").stderr
    )


def test_manual_starts_conditions_and_lost_runs_with_real_systemd(host: Machine) -> None:
    def runs() -> int:
        return int(host.sh("cat /run/runs | wc -l"))

    host.run("systemctl", "start", "raftd@node1")
    host.until("raftctl kv put a b")
    units = "/etc/systemd/system"
    work = "echo >>/run/runs; while test -e /run/slow; do sleep 0.1; done"
    host.write(f"{units}/backup.service", f"[Service]\nType=oneshot\nExecStart=sh -c '{work}'\n")
    host.write(f"{units}/a\\x2db.timer", "[Timer]\nOnCalendar=2199-01-01\nUnit=backup.service\n")
    host.sh("touch /run/runs; systemctl daemon-reload; systemctl start 'a\\x2db.timer'")
    host.sh("raftctl once --install backup --every 1d")

    # The condition's drop-in is added later, and sorts after raftd's.
    host.write(f"{units}/backup.service.d/zz.conf", "[Service]\nExecCondition=test -e /run/fit\n")
    host.sh("systemctl daemon-reload; systemctl start backup")
    assert "has not run yet" in host.sh("raftctl jobs")
    assert "unchanged" in host.sh("raftctl once --install backup --every 1d")
    host.sh("touch /run/fit; systemctl start backup; systemctl start backup")
    assert (runs(), host.sh("raftctl jobs").split()[-1]) == (2, "now")

    # The node finds that a run has ended while its result could not be recorded.
    host.sh("raftctl --timeout 1 once --install backup --every 1d")
    host.sh("touch /run/slow; systemctl start --no-block backup")
    host.until("test $(wc -l </run/runs) = 3")
    host.sh("systemctl restart raftd@node1")
    host.until("raftctl kv put a b")
    assert "lost" not in host.sh("raftctl kv get raftd/jobs/backup")
    host.sh("systemctl stop raftd@node1; rm /run/slow")
    host.until("systemctl show -P ActiveState backup | grep -x inactive")
    host.sh("systemctl start raftd@node1")
    host.until("raftctl kv get raftd/jobs/backup | grep 'its service has stopped'")

    # The node also sees the end of a process, although its sandbox hides /proc.
    host.sh("systemd-run --unit cron raftctl once report --every 1d -- sleep 600")
    host.until("raftctl jobs report | grep running")
    host.sh("systemctl kill --signal KILL cron")
    host.until("raftctl kv get raftd/jobs/report | grep 'process has exited'")
