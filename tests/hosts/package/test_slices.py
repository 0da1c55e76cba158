"""Processes that another daemon starts in a slice of the set. systemd stands in for an engine."""

from __future__ import annotations

import pytest

from tests.hosts.package.sets import elect

SLICE = "machine-app.slice"
STUBBORN = f"--slice={SLICE} -p KillSignal=SIGWINCH -p TimeoutStopSec=infinity sleep infinity"
UNITS = {
    SLICE: "[Unit]\nPartOf=app.service\n",
    "app.service": (
        f"[Unit]\nWants={SLICE}\nAfter={SLICE}\n[Service]\nTimeoutStopSec=infinity\n"
        f"ExecStart=systemd-run --wait --unit=work {STUBBORN}\nExecStop=sleep infinity\n"
    ),
}
WORKS = f"grep 'populated 1' /sys/fs/cgroup/machine.slice/{SLICE}/cgroup.events"
STOP_IS_OVER = "systemctl show raftd-elect@app -P StatusText | grep '^cannot request the lock'"
"""Until its stop is over, the agent repeats `systemctl stop`, which cancels a start job."""


def test_the_slice_is_killed_and_nothing_starts_in_it_without_the_lock(host):
    """Neither the workload nor the stop command ever exits unless the agent kills it."""
    elect(host, UNITS)
    host.until(WORKS)
    host.sh("systemctl stop raftd@node1")
    host.until(STOP_IS_OVER)
    host.sh(f"! systemctl list-units --state=active,deactivating | grep {SLICE}")
    host.sh("systemctl restart app")
    host.sh(f"! systemd-run {STUBBORN}")
    host.sh(f"! {WORKS}")

    host.sh("systemctl reset-failed; systemctl start raftd@node1")
    host.until(WORKS)


@pytest.mark.long
def test_a_stop_command_inside_the_slice_is_spared_and_its_service_is_skipped_afterwards(host):
    """The stop command has an empty environment, and runs until the workload has been killed."""
    app = f"[Service]\nSlice={SLICE}\nType=oneshot\nRemainAfterExit=yes\nExecStart=touch /run/up\n"
    stop = "env -i sh -c 'while systemctl is-active work; do sleep 1; done; sleep 3; rm /run/up'"
    elect(host, {SLICE: UNITS[SLICE], "app.service": f"{app}ExecStop={stop}\n"})
    host.sh(f"systemd-run --unit=work -p Before=app.service {STUBBORN}")
    host.sh("systemctl stop raftd@node1")
    host.until("test ! -e /run/up")
    host.until(STOP_IS_OVER)
    host.sh(f"! {WORKS}")
    host.sh("systemctl restart app; test ! -e /run/up")


@pytest.mark.long
@pytest.mark.parametrize("order", [f"Wants={SLICE}\nAfter={SLICE}\n", ""], ids=["wanted", "alone"])
def test_a_restart_is_no_failure_and_its_leftovers_stop_with_the_set(host, order):
    """systemd does not load an idle slice that no unit refers to, but the agent finds its file."""
    start = f"ExecStart=sh -c 'systemd-run --scope --slice={SLICE} sleep infinity & wait'\n"
    app = f"[Unit]\n{order}[Service]\nRestart=always\n{start}"
    elect(host, {SLICE: f"{UNITS[SLICE]}Before=app.service\n", "app.service": app})
    host.sh(f"grep '^{SLICE} part' /etc/raftd/elected/app.service.set")
    processes = f"cat /sys/fs/cgroup/machine.slice/{SLICE}/*/cgroup.procs"
    for restart in ("systemctl restart app", "systemctl kill --signal=KILL app"):
        before = host.until(f"{processes} | grep .").split()
        host.sh(restart)  # systemd does not stop a scope when it restarts the scope's slice
        host.until(f"{processes} | grep -vxE '{'|'.join(before)}'")
    host.until("raftctl units | grep 'node1  runs'")
    assert "not retrying on this host" not in host.journal("-t", "raftd-elect")
    host.sh(f"systemctl stop raftd-elect@app; ! {WORKS}")
