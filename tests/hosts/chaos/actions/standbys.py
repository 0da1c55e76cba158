"""Standbys that are set up incorrectly."""

from __future__ import annotations

from tests.hosts.chaos.lab import STATUS_S
from tests.hosts.chaos.rounds import FAILOVER_S, NotNow, Round, action
from tests.hosts.chaos.shapes import Shape


def _take_away(this: Round, shape: Shape, path: str, then: str) -> str:
    """Returns the standby that lacks the file."""
    node = this.standby(shape)
    if node in this.situation.impaired:
        raise NotNow
    this.situation.unfit.add((node, shape.name))
    this.lab.harmed.add((node, shape.name))
    this.lab.type(node, f"mv {path} {path}.away{then}")
    this.repair_on(node, f"mv {path}.away {path}{then}")
    return node


def _make_it_leave(this: Round, shape: Shape, standby: str) -> None:
    """A bad standby shows only when it is needed."""
    how, pause_s = this.pick(("move", "restart", "stop")), this.chance.uniform(0, 10)
    this.lab.pause(pause_s)
    if how == "move":
        this.lab.type(standby, f"raftctl units move {shape.unit} {standby}")
    elif how == "restart":
        this.lab.type(this.pick(this.holders(shape)), f"systemctl restart {shape.agent}")
    else:  # no other host is left
        for node in this.running():
            if node != standby:
                this.situation.unfit.add((node, shape.name))
                this.lab.type(node, f"systemctl stop {shape.agent}")
                this.repair_on(node, f"systemctl start {shape.agent}")


@action
def drop_in_missing(this: Round) -> None:
    shape = this.shape(lambda each: each.drop_in)
    node = _take_away(this, shape, shape.drop_in, "; systemctl daemon-reload")
    this.situation.differs.add((node, shape.name))

    def start_the_address() -> None:
        """A set that runs without the restored drop-in must still be a finding. systemd does not
        apply a new dependency to a running unit, so the start is part of removing the fault."""
        this.lab.pause(STATUS_S)  # a start may be under way
        if node in this.holders(shape):
            this.lab.pause(FAILOVER_S)
            this.lab.wait_for_outcome()
            if node in this.holders(shape):
                this.lab.type(node, f"systemctl start {shape.unit}")

    this.cluster_repairs.append(start_the_address)
    _make_it_leave(this, shape, node)


@action
def program_missing(this: Round) -> None:
    shape = this.shape(lambda each: not each.only_addresses_move)
    _make_it_leave(this, shape, _take_away(this, shape, shape.program, ""))
