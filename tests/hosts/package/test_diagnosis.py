"""Ten faults, one after another: `doctor` and `explain` alone give cause and remedy for each.

With pytest -s, the test shows what they print.
"""

import os
import re
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.hosts.package.hosts import ADDRESSES, Hosts
from tests.hosts.package.machine import hierarchies
from tests.hosts.package.services import UNITS
from tests.system.clock import require_library

PREPARE = f"""
systemctl disable --now {UNITS}
mkdir -p /var/lib/raftd /etc/systemd/system/raftd@.service.d
mount -t tmpfs -o size=400m,mode=755 tmpfs /var/lib/raftd
printf '[Service]\\nRestart=no\\nWatchdogSec=0\\n' >/etc/systemd/system/raftd@.service.d/stay.conf
systemctl daemon-reload
"""
"""Otherwise systemd would repair a killed or frozen node before anybody can look."""
CLOCK = "/etc/systemd/system/raftd@.service.d/clock.conf"
AN_HOUR_AHEAD = """[Service]
Environment=LD_PRELOAD=/usr/lib/faketime.so FAKETIME=+1h
Environment=FAKETIME_DONT_FAKE_MONOTONIC=1 FAKETIME_FORCE_MONOTONIC_FIX=0
"""


def says(host, command, pattern):
    """Waits until raftctl prints this, and a remedy. Returns all that it has printed."""
    host.write("/run/pattern", pattern)
    said = host.until(
        f"raftctl {command} 2>&1 | tee /run/said; tr '\\n' ' ' </run/said | grep -Eqf /run/pattern"
    )
    print(f"{host.name}# raftctl {command}\n{said}\n", flush=True)
    assert "Next" in said
    return said


def recovers(hosts):
    """Slow writes and elections are remembered for some minutes."""
    for host in hosts.values():
        host.until(
            "raftctl kv put a 1; raftctl doctor | tee /run/said;"
            " ! grep -E '^(WARN|CRIT)' /run/said | grep -Ev 'elections-frequent|disk-slow'"
        )


def join(host, token):
    host.run("raftd", "join", text=token)


def slow_disk(hosts, leader, other):
    group = hierarchies()[0] / f"{leader.name}-{hosts.network}"
    (processes,) = group.rglob(f"raftd@{leader.name}.service/cgroup.procs")
    delay = ("-e", "trace=fdatasync", "-e", "inject=fdatasync:delay_enter=6s")
    pid = processes.read_text().split()[0]
    with subprocess.Popen(["strace", "-fqq", "-o", os.devnull, *delay, "-p", pid]) as strace:
        try:
            other.until(f"raftctl kv put a 1; raftctl doctor | grep 'disk-s.* {leader.name}'")
            # The finding can precede the change of leader.
            other.until(f"raftctl kv put a 1; raftctl leader | grep -v {leader.name}")
        finally:
            strace.terminate()
    says(other, "doctor", f"disk-slow {leader.name}")
    says(other, "explain", f"Cause [^:]*(disk.*{leader.name}|{leader.name}.*disk)")
    leader.sh("systemctl restart 'raftd@*'")


def full_disk(hosts, leader, other):
    leader.run("cp", "/dev/zero", "/var/lib/raftd/filler", check=False)
    says(other, "doctor", f"disk-(low|full) {leader.name}")
    other.until("head -c 900000 /dev/urandom | raftctl kv put big -; raftctl doctor | grep k-full")
    says(other, "doctor", f"disk-full {leader.name}.*df -h")
    says(other, "explain", "Cause .*(full|space)")
    leader.sh("rm /var/lib/raftd/filler")


def partition(hosts, leader, other):
    hosts.cut(leader.name)
    says(other, "doctor", f"member-down {leader.name}.*no-tolerance")
    says(leader, "doctor", f"no-quorum.*partition may have isolated {leader.name}")
    hosts.heal(leader.name)
    says(other, "explain", f"Cause +network partition: {leader.name}")


def one_way_partition(hosts, leader, other):
    chain = "chain input { type filter hook input priority 0; tcp dport 7001 drop; }"
    other.in_network("nft", f"table inet fault {{ {chain}; }}")
    for host in hosts.values():
        says(host, "doctor", f"link-down {other.name}.*one-way")
    other.in_network("nft", "delete table inet fault")


def killed_leader(hosts, leader, other):
    leader.sh(f"kill -KILL {leader.show(f'raftd@{leader.name}', 'MainPID')}")
    says(other, "doctor", f"member-down {leader.name}.*refused.*no-tolerance")
    leader.sh(says(leader, "doctor", "node-down.*signal").rpartition("Next: ")[2])
    says(other, "explain", "Cause .*(killed|did not shut down cleanly)")


def frozen_leader(hosts, leader, other):
    pid = leader.show(f"raftd@{leader.name}", "MainPID")
    leader.sh(f"kill -STOP {pid}")
    says(other, "doctor", f"member-down {leader.name}.*no-tolerance")
    says(leader, "doctor", "node-silent.*frozen")
    leader.sh(f"kill -CONT {pid}")
    says(other, "explain", "Cause .*(frozen|did not run)")


def wrong_clock(hosts, leader, other):
    shutil.copy(require_library(), other.disk / "usr/lib/faketime.so")
    other.write(CLOCK, AN_HOUR_AHEAD)
    other.sh("systemctl daemon-reload; systemctl restart 'raftd@*'")
    says(leader, "doctor", f"clock-wrong {other.name}.*ahead")
    other.sh(f"rm {CLOCK}; systemctl daemon-reload; systemctl restart 'raftd@*'")


def wiped_node(hosts, leader, other):
    name = other.name
    wipe = f"systemctl stop raftd@{name}; rm -rf /var/lib/raftd/{name}/*"
    other.sh(f"{wipe}; systemctl start raftd@{name} || true")
    says(leader, "doctor", f"member-down {name}")
    says(other, "doctor", "data-lost.*members remove")
    other.sh(wipe)
    said = leader.sh(f"raftctl members remove {name}; raftctl members add {name} {ADDRESSES[name]}")
    join(other, re.search(r"raftd1_\S+", said)[0])


def broken_nginx(hosts, leader, other):
    leader.sh("systemctl enable --now raftd-elect@nginx")
    leader.until("raftctl units | grep -w runs")
    says(leader, "doctor", "service-no-standby nginx.service .blocks")
    other.sh("systemctl enable --now raftd-elect@nginx")
    recovers(hosts)
    for host in (other, leader):
        host.write("/etc/nginx/conf.d/bad.conf", "oops;\n")
    leader.sh("systemctl stop nginx")
    says(other, "doctor", "service-down nginx.service.*failed.*bad.conf")
    says(other, "explain nginx", "failed")
    for host in (other, leader):
        host.sh("rm /etc/nginx/conf.d/bad.conf; systemctl restart raftd-elect@nginx")


def lost_job(hosts, leader, other):
    other.sh("systemd-run raftctl once report --every 20h -- sleep infinity")
    leader.until("raftctl jobs | grep running")
    hosts.power_off(other.name)
    says(leader, "doctor", f"job-lost report.*{other.name} does not respond")


def failed_backup(hosts, leader, other):
    unit = f"raftd-backup@{other.name}"
    other.sh(f"systemctl enable {unit}.timer")
    other.run(
        "env", "BACKUPS_KEPT=0", "/usr/lib/raftd/backup", other.name, user="raftd", check=False
    )
    says(leader, "doctor", f"backup-failed {other.name}")
    other.sh(f"systemctl start {unit}")


FAULTS = (
    *(slow_disk, full_disk, partition, one_way_partition, killed_leader, frozen_leader),
    *(wrong_clock, wiped_node, failed_backup, broken_nginx, lost_job),
)


def form(hosts):
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda host: host.sh(PREPARE), hosts.values()))
    first, *others = hosts.values()
    said = first.out("raftd", "init", "--tokens", *map("=".join, ADDRESSES.items()))
    for host, token in zip(others, re.findall(r"raftd1_\S+", said), strict=True):
        join(host, token)
    first.until("raftctl status | grep 'any one node'; raftctl doctor")


def suffer(hosts, fault):
    recovers(hosts)
    print(f"==== {fault.__name__}")
    leader = hosts.leader()
    fault(hosts, hosts[leader], hosts[max(set(hosts) - {leader})])


@pytest.mark.long
@pytest.mark.skipif(not all(map(shutil.which, ("strace", "nft"))), reason="needs strace and nft")
def test_doctor_and_explain_report_the_cause_and_remedy_of_each_fault(
    with_services, shared, tmp_path
):
    require_library()
    with Hosts.boot(with_services, shared, tmp_path) as hosts:
        form(hosts)
        for fault in FAULTS:
            suffer(hosts, fault)
