"""What needrestart and configuration management do to a host. None of it may move a set."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from tests.hosts.chaos.lab import ASK_S, STATUS_S
from tests.hosts.chaos.properties import NOTICE_S, Violation
from tests.hosts.chaos.rounds import FAILOVER_S, Round, action

_UPDATE = "update.service"
_UPDATE_S = 300
_UPDATE_LIBC = "f=$(realpath /lib/*/libc.so.6); cp -p $f $f.new; mv $f.new $f"
_NEEDRESTART = f"systemd-run -qG -p Type=exec -u {_UPDATE} needrestart -l -r a"


@contextmanager
def _moving_nothing(this: Round) -> Iterator[None]:
    """Check that each set stays on its host, unless an earlier action of the round may move it."""
    if not this.is_undisturbed:
        yield
        return
    this.lab.pause(FAILOVER_S)  # the status is OK during a short move from the previous round
    units = this.lab.units()
    this.situation.stays = {
        each.name: units[each.unit]["node"] for each in this.lab.shapes if each.unit in units
    }
    yield
    this.lab.pause(FAILOVER_S)
    this.lab.wait_for_outcome()
    this.situation.stays = {}


def _needrestart(this: Round, nodes: Sequence[str]) -> None:
    """It runs in the background, because it waits until a node is safe to restart."""
    lab = this.lab

    def wait_for_its_end() -> None:
        end = time.monotonic() + _UPDATE_S
        for node in nodes:
            while lab.hosts[node].has_processes(_UPDATE):
                if time.monotonic() > end:
                    raise Violation(f"needrestart on {node} does not end")
                lab.pause(ASK_S)
        lab.step("needrestart has ended")

    with _moving_nothing(this):
        for node in nodes:
            lab.type(node, f"{_UPDATE_LIBC}; {_NEEDRESTART}")
        if this.is_undisturbed:
            wait_for_its_end()
        else:
            this.cluster_repairs.append(wait_for_its_end)


@action
def needrestart(this: Round) -> None:
    _needrestart(this, [this.intact_host()])


@action
def needrestart_on_all(this: Round) -> None:
    _needrestart(this, [node for node in this.running() if node not in this.situation.impaired])


@action
def enable_service(this: Round) -> None:
    """Most Ansible roles enable and start their service on every host."""
    shape = this.shape(lambda each: each.can_be_enabled)
    node, lab = this.intact_host(shape), this.lab
    with _moving_nothing(this):
        this.repair_on(node, f"systemctl disable {shape.unit}")
        lab.type(node, f"systemctl enable {this.pick(('', '--now '))}{shape.unit}")
        end = time.monotonic() + NOTICE_S
        while not lab.findings(node):
            if time.monotonic() > end:
                raise Violation(f"{node} is OK {NOTICE_S} s after {shape.unit} was enabled there")
            lab.pause(STATUS_S)
