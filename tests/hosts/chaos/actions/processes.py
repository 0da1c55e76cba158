"""Processes are killed or frozen."""

from __future__ import annotations

from tests.hosts.chaos.rounds import Round, action
from tests.hosts.chaos.shapes import KEEPER, Shape


@action
def kill_agent(this: Round) -> None:
    shape = this.shape()
    this.lab.type(this.host(shape), f"systemctl kill --signal=KILL {shape.agent}")


@action
def freeze_agent(this: Round) -> None:
    shape = this.shape()
    node = this.host(shape)
    this.situation.frozen_agents.add((node, shape.name))
    this.lab.type(node, f"systemctl kill --signal=STOP {shape.agent}")


@action
def kill_or_freeze_raftd(this: Round) -> None:
    node = this.host()
    this.lab.type(node, f"systemctl kill --signal={this.pick(('KILL', 'STOP'))} raftd@{node}")


def _signal_service(this: Round, signal: str) -> tuple[str, Shape]:
    shape = this.shape(lambda each: not each.is_bare_address)
    node = this.host(shape) if shape.only_addresses_move else this.pick(this.holders(shape))
    this.lab.harmed.add((node, shape.name))
    if signal == "STOP":
        this.situation.frozen.add((node, shape.name))
    if shape.only_addresses_move:
        this.situation.unfit.add((node, shape.name))
        this.repair_on(node, f"systemctl restart {shape.service}")
    this.lab.type(node, f"systemctl kill --signal={signal} {shape.service}")
    return node, shape


@action
def kill_service(this: Round) -> None:
    _signal_service(this, "KILL")


@action
def freeze_service(this: Round) -> None:
    node, shape = _signal_service(this, "STOP")
    if not shape.has_check:
        this.repair_on(node, f"systemctl kill --signal=CONT {shape.service} || true")


@action
def crash_loop(this: Round) -> None:
    """On one host, the service crashes at each request, and systemd always restarts it."""
    shape = this.shape(lambda each: each.always_restarts)
    node = this.pick(this.holders(shape))
    for places in (this.lab.harmed, this.situation.unfit, this.situation.crashing):
        places.add((node, shape.name))
    this.lab.type(node, f"touch /run/{shape.name}.crashes")
    this.repair_on(node, f"rm -f /run/{shape.name}.crashes")


@action
def disturb_keeper(this: Round) -> None:
    node = this.host(this.shape(lambda each: each.is_fenced))
    how = this.pick(("restart", "kill --signal=KILL", "kill --signal=STOP"))
    if how.endswith("STOP"):
        this.situation.frozen_keepers.add(node)
        this.repair_on(node, f"systemctl kill --signal=CONT {KEEPER}")
    this.lab.type(node, f"systemctl {how} {KEEPER}")
