"""`raftctl reboot` and its timer, on three hosts that all need a reboot."""

from __future__ import annotations

import threading
from collections.abc import Set as AbstractSet
from concurrent.futures import ThreadPoolExecutor
from typing import Self

import pytest

from tests.hosts.package.findings import no_false_alarms
from tests.hosts.package.hosts import Hosts
from tests.hosts.package.machine import DEADLINE_S
from tests.hosts.package.reboots import prepare, whose_turn
from tests.support.waiting import wait_until

_LATER = """
import sys, time
now = time.time
time.time = lambda: now() + 31 * 60
sys.path.insert(0, "/usr/lib/raftd")
from raftctl.cli import main
sys.exit(main(["--timeout=30", "reboot", "--when-needed"]))
"""


def next_to_reboot(hosts: Hosts, waiting: AbstractSet[str]) -> str:
    """It need not be the next to take the turn: a host gives that back if a member is slow."""
    return wait_until(
        lambda: next((node for node in waiting if hosts[node].has_rebooted()), None),
        f"one of {waiting} reboots",
        2 * DEADLINE_S,
    )


class Writer(threading.Thread):
    """Writes through all hosts, one after the other, until the end of its `with` block, and notes
    the statuses of raftctl."""

    def __init__(self, hosts: Hosts) -> None:
        super().__init__()
        self.statuses: list[int] = []
        self._hosts = hosts
        self._is_over = threading.Event()

    def run(self) -> None:
        while not self._is_over.is_set():
            for machine in self._hosts.values():
                done = machine.run("raftctl", "--timeout=30", "kv", "put", "a", "b", check=False)
                self.statuses.append(done.returncode)

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._is_over.set()
        self.join()


def test_hosts_reboot_one_after_the_other_while_the_cluster_works(three_hosts: Hosts) -> None:
    with ThreadPoolExecutor() as pool:
        list(pool.map(prepare, three_hosts.values()))
    with no_false_alarms(three_hosts), Writer(three_hosts) as writer:
        waiting = set(three_hosts)
        while waiting:
            node = next_to_reboot(three_hosts, waiting)
            waiting.remove(node)
            check_that_the_others_wait(three_hosts, node, waiting)
        assert whose_turn(three_hosts, {None}) == "None"
    assert {4, 6, 9}.isdisjoint(writer.statuses), writer.statuses


def check_that_the_others_wait(hosts: Hosts, node: str, waiting: set[str]) -> None:
    """`node` reboots, and keeps its turn until its check succeeds."""
    machine = hosts[node]
    machine.wait_for_reboot()
    machine.until("systemctl status raftd-reboot | grep 'healthy.d/app exited with'")
    for other in waiting:
        hosts[other].run("test", "-e", "/run/reboot-required")
        late = hosts[other].run("python3", "-ISc", _LATER, check=False)
        while "another `raftctl reboot` is running" in late.stdout:  # the timer's
            late = hosts[other].run("python3", "-ISc", _LATER, check=False)
        assert (late.returncode, f"{node} has had the turn" in late.stderr) == (6, True), late
    assert whose_turn(hosts, {*hosts, None}) == node
    machine.run("rm", "/var/broken")


_RUNS_UNTIL_THE_UPDATE = "ExecStart=sh -c 'test -e /var/updated && exit %d; exec sleep infinity'"
_SERVICES = {
    "fails": _RUNS_UNTIL_THE_UPDATE % 1,
    "loops": "ExecStart=sh -c 'test -e /var/updated || exec sleep infinity; sleep 8; exit 1'\n"
    "Restart=always",
    "dependent": "ExecStart=sleep infinity\n[Unit]\nRequires=setup.service\nAfter=setup.service",
    "setup": "Type=oneshot\nRemainAfterExit=yes\nExecStart=test ! -e /var/updated",
    "exits": _RUNS_UNTIL_THE_UPDATE % 0,
    "unmet": "ExecStart=sleep infinity\n[Unit]\nConditionPathExists=!/var/updated",
    "skipped": "ExecStart=sleep infinity\nExecCondition=test ! -e /var/updated",
    "disabled": "ExecStart=sleep infinity",
    "removed": "ExecStart=sleep infinity",
}


@pytest.mark.long
def test_a_rolling_reboot_stops_at_a_host_whose_services_do_not_come_back(three_hosts):
    first, second, _ = three_hosts.values()
    for name, settings in _SERVICES.items():
        text = f"[Install]\nWantedBy=multi-user.target\n[Service]\n{settings}\n"
        first.write(f"/etc/systemd/system/{name}.service", text)
    # This service changes the others after they have been recorded, during the shutdown.
    changes = "systemctl --no-reload disable disabled; rm /etc/systemd/system/removed.service"
    first.sh(f"systemd-run --remain-after-exit -p \"ExecStop=sh -c '{changes}'\" true")
    first.sh(f"systemctl enable --now {' '.join(_SERVICES)} raftd-reboot.timer")
    first.sh("touch /var/updated; systemd-run raftctl reboot")
    first.wait_for_reboot()

    failed = "dependent.service, fails.service, loops.service"
    second.until(f"raftctl reboot --status | grep ': {failed} worked before'", 3 * DEADLINE_S)
    assert "reboot-stuck" in second.run("raftctl", "doctor", check=False).stdout
    first.sh("raftctl reboot --continue")
    assert second.sh("raftctl reboot --status") == "no reboot is in progress"
    second.until("raftctl status --check")
