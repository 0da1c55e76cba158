"""raftd@.service under systemd: start, crash, hang, stop, reload, and permissions."""

from __future__ import annotations

import json
import re
import time

import pytest

from tests.hosts.package.conftest import MEMBERS
from tests.hosts.package.machine import Machine
from tests.support.waiting import wait_until

NODE = "raftd@node1"


def start(host: Machine, unit: str = NODE) -> None:
    host.run("systemctl", "start", unit)
    host.until("raftctl status")


def leader(host: Machine, node: str = "node2") -> str:
    return str(json.loads(host.until(f"raftctl --node {node} -o json leader"))["leader"])


def test_after_installation_one_command_starts_a_working_node(host: Machine) -> None:
    assert host.show(NODE, "ActiveState") == "inactive", "nothing starts by itself"
    host.run("systemctl", "start", NODE)
    assert host.show(NODE, "ActiveState") == "active"
    host.until("raftctl kv put greeting hello")
    assert host.out("raftctl", "kv", "get", "greeting") == "hello"
    assert host.show(NODE, "NotifyAccess") == "main"
    assert host.sh("stat -c '%U %a' /var/lib/raftd/node1 /run/raftd/node1") == (
        "raftd 700\nraftd 750"
    )


@pytest.mark.parametrize(
    ("unit", "most"),
    [("raftd@node1", 1.2), ("raftd-backup@node1", 1.2), ("raftd-address@192.0.2.10-24", 2.5)],
)
def test_the_services_are_confined(host: Machine, unit: str, most: float) -> None:
    text = host.out("systemd-analyze", "security", "--no-pager", f"{unit}.service")
    match = re.search(r"exposure level for \S+: (\d+\.\d+) ", text)
    assert match is not None, text
    assert float(match[1]) <= most, text


def test_the_status_line_shows_role_term_leader_and_lag(cluster: Machine) -> None:
    def all_tell() -> bool:
        first = leader(cluster)
        wanted = dict.fromkeys(nodes(), f"follower in term [0-9]+, leader {first}, up to date")
        wanted[first] = "leader in term [0-9]+, all others up to date"
        return all(
            re.fullmatch(line, cluster.show(f"raftd@{node}", "StatusText"))
            for node, line in wanted.items()
        )

    wait_until(all_tell, "the status lines show one leader, and that all are up to date")


def nodes() -> list[str]:
    return ["node1", "node2", "node3"]


def test_the_raftd_group_may_write_but_not_reload_and_other_users_are_refused(
    host: Machine,
) -> None:
    host.run("useradd", "--groups", "raftd", "member")
    host.run("useradd", "stranger")
    start(host)
    assert host.run("raftctl", "kv", "put", "a", "b", user="member").returncode == 0
    assert "member@node1" in host.out("raftctl", "log", "tail")
    refused = host.run("raftctl", "--node", "node1", "reload", user="member", check=False)
    assert (refused.returncode, "not permitted" in refused.stderr) == (7, True)
    outside = host.run("raftctl", "--node", "node1", "kv", "get", "a", user="stranger", check=False)
    assert (outside.returncode, "not permitted" in outside.stderr) == (7, True)


def test_a_node_without_a_configuration_fails_immediately_with_the_reason(host: Machine) -> None:
    done = host.run("systemctl", "start", "raftd@nobody", check=False)
    assert done.returncode != 0
    shown = host.properties("raftd@nobody", "NRestarts", "ExecMainStatus", "ActiveState")
    assert shown == {"NRestarts": "0", "ExecMainStatus": "78", "ActiveState": "failed"}
    assert "/etc/raftd/nobody.toml: cannot be read (No such file" in host.journal()


def test_a_killed_node_is_restarted_and_keeps_its_data(host: Machine) -> None:
    start(host)
    host.run("raftctl", "kv", "put", "kept", "1")
    host.run("systemctl", "kill", "--signal=KILL", NODE)
    host.until(f"test $(systemctl show {NODE} -P NRestarts) = 1 && systemctl is-active {NODE}")
    assert host.until("raftctl kv get kept") == "1"


def test_a_lock_outlives_a_restart_of_the_service(host: Machine) -> None:
    """The holder of the lock runs as another user than raftd."""
    host.run("useradd", "--groups", "raftd", "member")
    start(host)
    host.sh("mkfifo -m 666 /tmp/go")
    check = "raftctl locks check backup $RAFTD_LOCK_TOKEN"
    host.write("/tmp/job", f"echo $RAFTD_LOCK_TOKEN >/tmp/token; cat /tmp/go; {check}")
    lock = "runuser -u member -- raftctl lock backup -- sh /tmp/job"
    host.sh(f"cd /; ({lock}; echo $?) >/tmp/said 2>&1 &")
    host.until("test -s /tmp/token")
    host.run("systemctl", "restart", NODE)
    host.until("raftctl locks check backup $(cat /tmp/token)")
    assert (
        host.run("raftctl", "lock", "backup", "--wait", "0", "true", check=False).returncode == 124
    )
    host.sh("echo go on >/tmp/go")
    host.until("test $(wc -l </tmp/said) = 3")
    assert host.sh("cat /tmp/said") == "go on\nheld by member@node1\n0"
    host.run("raftctl", "lock", "backup", "--wait", "5s", "true")
    pid = host.show(NODE, "MainPID")
    warnings = host.journal(f"_PID={pid}").count("cannot lock memory")
    assert warnings == 1, "systemd-nspawn forbids that"


def test_the_watchdog_restarts_a_frozen_node(host: Machine) -> None:
    start(host)
    host.run("systemctl", "kill", "--signal=STOP", NODE)
    host.until(f"test $(systemctl show {NODE} -P NRestarts) = 1 && systemctl is-active {NODE}")
    assert "Watchdog timeout" in host.journal("-u", NODE)
    host.until("raftctl kv put still here")


@pytest.mark.parametrize("status", [64, 65, 74, 78])
def test_a_node_that_exits_with_a_permanent_error_is_not_restarted(
    host: Machine, status: int
) -> None:
    host.run("mkdir", "-p", f"/run/systemd/system/{NODE}.service.d")
    host.write(
        f"/run/systemd/system/{NODE}.service.d/fail.conf",
        f"[Service]\nExecStart=\nExecStart=/bin/sh -c 'exit {status}'\n",
    )
    host.run("systemctl", "daemon-reload")
    assert host.run("systemctl", "start", NODE, check=False).returncode != 0
    host.until(f"systemctl is-failed {NODE}")
    time.sleep(1)  # several times RestartSec
    shown = host.properties(NODE, "NRestarts", "ExecMainStatus", "ActiveState")
    assert shown == {"NRestarts": "0", "ExecMainStatus": str(status), "ActiveState": "failed"}


def test_an_invalid_configuration_is_reported_in_the_journal(host: Machine) -> None:
    host.write("/etc/raftd/node1.toml", 'election_timeout_ms = "soon"\n' + MEMBERS)
    assert host.run("systemctl", "start", NODE, check=False).returncode != 0
    assert "election_timeout_ms: 'soon' is not a range" in host.journal("-t", "raftd")
    assert host.properties(NODE, "NRestarts", "ExecMainStatus") == {
        "NRestarts": "0",
        "ExecMainStatus": "78",
    }


def test_corrupt_data_is_reported_with_its_remedy(host: Machine) -> None:
    start(host)
    host.run("systemctl", "stop", NODE)
    host.sh("cd /var/lib/raftd/node1 && for f in hard-state*; do echo rubbish >$f; done")
    assert host.run("systemctl", "start", NODE, check=False).returncode != 0
    assert host.properties(NODE, "NRestarts", "ExecMainStatus")["ExecMainStatus"] == "65"
    told = host.journal("-x", "-t", "raftd")
    assert "has found corrupt data" in told
    assert "remove this member and add it again" in told


def test_a_leader_transfers_leadership_before_it_stops(cluster: Machine) -> None:
    first = leader_known_to_all(cluster)
    cluster.run("systemctl", "stop", f"raftd@{first}")
    assert cluster.show(f"raftd@{first}", "Result") == "success"
    assert f"{first} is transferring leadership to" in cluster.journal("-u", f"raftd@{first}")
    other = "node1" if first != "node1" else "node2"
    cluster.until(f"raftctl --node {other} kv put after stop")


def leader_known_to_all(cluster: Machine) -> str:
    def agreed() -> str | None:
        first, *others = (leader(cluster, node) for node in nodes())
        return first if set(others) == {first} else None

    return wait_until(agreed, "all nodes know the same leader")


def test_the_target_stops_and_starts_all_nodes_that_are_enabled(cluster: Machine) -> None:
    cluster.run("systemctl", "enable", "raftd@node1", "raftd@node2")
    cluster.run("systemctl", "stop", "raftd.target")
    states = [cluster.show(f"raftd@{node}", "ActiveState") for node in nodes()]
    assert states == ["inactive"] * 3, "stopping the target has waited for its nodes"
    cluster.run("systemctl", "start", "raftd.target")
    cluster.until("raftctl --node node2 kv put a b")
    assert cluster.show("raftd@node3", "ActiveState") == "inactive"


def test_a_reload_reads_the_log_levels_and_a_bad_one_changes_nothing(host: Machine) -> None:
    start(host)
    own = host.sh("cat /etc/raftd/node1.toml")
    host.write("/etc/raftd/node1.toml", 'log = "info,state=debug"\n' + own)
    host.run("systemctl", "reload", NODE)
    assert "log levels are now info,state=debug" in host.journal("-u", NODE)
    host.write("/etc/raftd/node1.toml", 'log = "loud"\n' + own)
    assert host.run("systemctl", "reload", NODE, check=False).returncode != 0
    assert "'loud' is not a log level" in host.journal("-t", "raftd")
    shown = host.properties(NODE, "ActiveState", "NRestarts")
    assert shown == {"ActiveState": "active", "NRestarts": "0"}
    host.run("raftctl", "kv", "put", "still", "here")


def test_journal_entries_have_searchable_fields_and_catalog_texts(host: Machine) -> None:
    start(host)
    (entry,) = host.entries("RAFTD_NODE=node1", "MESSAGE_ID=9257a00d59d24c7394a2e19f11033039")
    assert entry["MESSAGE"] == "raft: node1 became leader in term 1"
    told = {key: entry[key] for key in ("RAFTD_TERM", "RAFTD_PEER", "RAFTD_MODULE", "PRIORITY")}
    assert told == {
        "RAFTD_TERM": "1",
        "RAFTD_PEER": "node1",
        "RAFTD_MODULE": "raft",
        "PRIORITY": "6",
    }
    assert entry["_SYSTEMD_UNIT"] == "raftd@node1.service"
    assert "Subject: node1 is the leader in term 1" in host.journal("-x", "RAFTD_TERM=1")


def test_root_cannot_run_a_node_that_belongs_to_the_service(host: Machine) -> None:
    run = ("timeout", "--signal=INT", "10", "raftd", "run", "--config", "/etc/raftd/node1.toml")
    # If root creates the data directory, systemd gives it to the service.
    assert host.run(*run, check=False).returncode == 124
    start(host)
    host.run("systemctl", "stop", NODE)
    done = host.run(*run, check=False)
    assert done.returncode == 64, done.stderr
    assert "/var/lib/raftd/node1 belongs to raftd, so root must not run this node" in done.stderr
    assert "`systemctl start raftd@node1`" in done.stderr
    assert host.sh("find /var/lib/raftd/node1 ! -user raftd") == ""
    start(host)
    host.run("systemctl", "stop", NODE)
    for name in ("node-id", "state/kv.db"):
        file = f"/var/lib/raftd/node1/{name}"
        host.sh(f"chown root: {file} && chmod 600 {file}")
        assert host.run("systemctl", "start", NODE, check=False).returncode != 0
        assert f"{file}: Permission denied; the data directory and all files in it must" in (
            host.journal("-t", "raftd")
        )
        host.sh(f"chown raftd: {file}")
    start(host)


def test_the_drop_in_of_the_manual_allows_other_directories(host: Machine) -> None:
    own = host.sh("cat /etc/raftd/node1.toml")
    host.sh("install -d -o raftd -g raftd -m 700 /srv/raftd/node1 /srv/raftd/run")
    for setting, path in (("data_dir", "/srv/raftd/node1"), ("socket", "/srv/raftd/run/sock")):
        host.write("/etc/raftd/node1.toml", f'{setting} = "{path}"\n{own}')
        assert host.run("systemctl", "start", NODE, check=False).returncode != 0
        host.run("systemctl", "stop", NODE)  # otherwise a node without a socket is restarted
        (line,) = {
            each
            for each in host.journal("--output=cat", "-t", "raftd").splitlines()
            if "Read-only file system" in each and path in each
        }
        assert f"with ReadWritePaths= (see {setting} in raftd.toml(5))" in line
    host.write(
        "/etc/raftd/node1.toml",
        f'data_dir = "/srv/raftd/node1"\nsocket = "/srv/raftd/run/sock"\n{own}',
    )
    host.run("mkdir", "-p", f"/etc/systemd/system/{NODE}.service.d")
    host.write(
        f"/etc/systemd/system/{NODE}.service.d/override.conf",
        "[Unit]\nRequiresMountsFor=/srv/raftd/node1\n"
        "[Service]\nReadWritePaths=/srv/raftd/node1 /srv/raftd/run\n",
    )
    host.run("systemctl", "daemon-reload")
    host.run("systemctl", "start", NODE)
    host.until("raftctl --socket /srv/raftd/run/sock kv put a b")
    host.run("test", "-d", "/srv/raftd/node1/wal")
    # In the foreground, it works with the command that root is told to use.
    host.run("systemctl", "stop", NODE)
    host.sh("install -m 644 /etc/raftd/node1.toml /srv/node1.toml")
    run = ("raftd", "run", "--config", "/srv/node1.toml")
    assert f"`runuser -u raftd -- {' '.join(run)}`" in host.run(*run, check=False).stderr
    host.sh(f"runuser -u raftd -- {' '.join(run)} >/dev/null 2>/tmp/said &")
    host.until("cat /tmp/said; grep -q 'node1 started: raftd' /tmp/said")


def test_raftctl_reports_why_no_node_runs(host: Machine) -> None:
    """The test retries, because raftctl prints less if systemd takes over a second to respond, or
    if journald has not found the unit of the last line.
    """
    host.until("raftctl status 2>&1 >/dev/null | grep -F 'run `raftd init --tokens`'")
    start(host)
    host.run("systemctl", "stop", NODE)
    stopped = "raftd@node1 is stopped: run `systemctl start raftd@node1` to start it"
    host.until(f"raftctl status 2>&1 >/dev/null | grep -F '{stopped}'")
    host.write("/etc/raftd/node2.toml", "")

    def told_after_a_failure() -> list[str] | None:
        host.run("systemctl", "start", "raftd@node2", check=False)
        done = host.run("raftctl", "status", check=False)
        assert done.returncode == 3
        return done.stderr.splitlines() if "Last log line" in done.stderr else None

    first, last_line = wait_until(told_after_a_failure, "raftctl shows the last log line")
    assert "raftd@node2 has failed: run `journalctl -u raftd@node2` for details" in first
    assert last_line.startswith("Last log line: error: /etc/raftd/node2.toml: ")
