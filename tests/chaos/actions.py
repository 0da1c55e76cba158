"""`ACTIONS`: what is done to the hosts. `play` makes one round of them, and repairs everything.

An action first says in the lab's `Situation` what it breaks, and then does it.
"""

from __future__ import annotations

import random
import time
from collections.abc import Callable, Sequence
from functools import partial

from tests.chaos.lab import STATUS_S, Lab
from tests.chaos.properties import RECOVERY_S, Situation, Violation
from tests.chaos.shapes import KEEPER, Shape
from tests.package.hosts import ADDRESSES

FAILOVER_S = 20
"""After this long, a lease that nobody has renewed is over."""


class NotNow(Exception):
    """No host or set is suitable for the action."""


class Round:
    """Chooses hosts and sets, and collects the repairs: those of disks come first, and those
    that need a quorum last."""

    def __init__(self, lab: Lab, chance: random.Random) -> None:
        self.lab = lab
        self.chance = chance
        self.situation = lab.situation
        self.disk_repairs: list[Callable[[], object]] = []
        self.host_repairs: list[Callable[[], object]] = []
        self.cluster_repairs: list[Callable[[], object]] = []
        self._favourite = chance.choice(lab.shapes)

    def pick(self, choices: Sequence):
        draw = self.chance.random()  # always one draw, so that later choices stay the same
        if not choices:
            raise NotNow
        return choices[int(draw * len(choices))]

    def shape(self, suits: Callable[[Shape], object] = lambda _: True) -> Shape:
        """The actions of a round mostly meet in one set."""
        suitable = [each for each in self.lab.shapes if suits(each)]
        return self.pick(suitable + [each for each in suitable if each is self._favourite] * 12)

    def running(self) -> list[str]:
        return [node for node in ADDRESSES if node not in self.situation.off]

    def holders(self, shape: Shape) -> list[str]:
        return [node for node in self.running() if node in self.lab.observer.parts[shape.name]]

    def standby(self, shape: Shape) -> str:
        return self.pick([node for node in self.running() if node not in self.holders(shape)])

    def host(self, shape: Shape | None = None) -> str:
        """Mostly the holder."""
        return self.pick(self.running() + self.holders(shape or self._favourite) * 4)

    def intact_host(self, shape: Shape | None = None) -> str:
        """For changes to files, which need space."""
        node = self.host(shape)
        if node in self.situation.impaired:
            raise NotNow
        return node

    def repair_on(self, node: str, script: str) -> None:
        self.host_repairs.append(partial(self.lab.type, node, script))

    def repair_in_cluster(self, node: str, script: str) -> None:
        def insist() -> None:
            end = time.monotonic() + RECOVERY_S
            while not self.lab.type(node, script):
                if time.monotonic() > end:
                    raise Violation(f"{script} still fails {RECOVERY_S} s after the repair")
                self.lab.pause(STATUS_S)

        self.cluster_repairs.append(insist)


ACTIONS: dict[str, Callable[[Round], None]] = {}


def action(function: Callable[[Round], None]) -> Callable[[Round], None]:
    ACTIONS[function.__name__.replace("_", "-")] = function
    return function


def play(lab: Lab, chance: random.Random, names: Sequence[str]) -> None:
    """A third of the rounds are repaired in the middle of the failover."""
    gaps = [chance.choice((0, 1, 5, 15)) * chance.random() for _ in names]
    is_brief, brief_s = chance.random() < 1 / 3, chance.uniform(0, FAILOVER_S)
    this = Round(lab, chance)
    for name, gap in zip(names, [0, *gaps], strict=False):
        lab.pause(gap)
        try:
            ACTIONS[name](this)
        except NotNow:
            lab.note(f"no host is suitable for {name}")
    is_lasting = lab.situation != Situation()
    if is_brief and is_lasting:
        lab.pause(brief_s)
    else:
        lab.pause(FAILOVER_S if is_lasting else 3)
        lab.wait_for_outcome()
    for repair in this.disk_repairs:
        repair()
    for repair in (*this.host_repairs, *this.cluster_repairs):
        lab.bring_up()
        repair()
    lab.bring_up()
    lab.wait_for_health()


# ---- administration


def _shut_down(this: Round, how: str) -> None:
    node = this.host()
    this.situation.off.add(node)
    this.lab.type(node, f"systemctl {how}")


@action
def reboot(this: Round) -> None:
    _shut_down(this, "reboot")


@action
def poweroff(this: Round) -> None:
    _shut_down(this, "poweroff")


@action
def restart_service(this: Round) -> None:
    shape = this.shape()
    this.lab.type(this.host(shape), f"systemctl restart {this.pick((shape.unit, shape.service))}")


@action
def restart_agent(this: Round) -> None:
    shape = this.shape()
    this.lab.type(this.host(shape), f"systemctl restart {shape.agent}")


@action
def restart_raftd(this: Round) -> None:
    node = this.host()
    unit = this.pick((f"raftd@{node}", "raftd.target"))
    this.lab.type(node, f"systemctl restart --no-block {unit}")


@action
def reinstall_service(this: Round) -> None:
    shape = this.shape(lambda each: each.name == "mariadb")
    node = this.intact_host(shape)
    this.lab.harmed.add((node, shape.name))  # the package stops it
    this.lab.type(node, "dpkg -i /var/cache/apt/archives/mariadb-server_*.deb")


@action
def reinstall_raftd(this: Round) -> None:
    this.lab.type(this.intact_host(), "dpkg -i /shared/raftd.deb")


@action
def daemon_reload(this: Round) -> None:
    this.lab.type(this.host(), f"systemctl {this.pick(('daemon-reload', 'daemon-reexec'))}")


@action
def drain(this: Round) -> None:
    node = this.host()
    this.lab.type(node, "raftctl drain")
    this.repair_in_cluster(node, "raftctl undrain")


@action
def move(this: Round) -> None:
    shape = this.shape()
    this.lab.type(this.host(), f"raftctl units move {shape.unit} {this.standby(shape)}")


@action
def hold(this: Round) -> None:
    shape = this.shape()
    node, stops = this.pick(this.holders(shape)), this.pick((False, True))
    this.situation.held.add(shape.name)
    if this.lab.type(node, f"raftctl units hold {shape.unit}") and stops:
        this.lab.type(node, f"systemctl stop {shape.unit}")
    this.repair_in_cluster(node, f"raftctl units resume {shape.unit}")


# ---- processes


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
    shape = this.shape()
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


# ---- power, network and disk


def _cut_power(this: Round, node: str) -> None:
    this.lab.step(f"{node}: power cut")
    this.lab.cut_power(node)


@action
def power_cut(this: Round) -> None:
    _cut_power(this, this.host())


@action
def power_cut_of_all(this: Round) -> None:
    for node in this.running():
        _cut_power(this, node)


def _unplug(this: Round, node: str) -> None:
    this.situation.impaired.add(node)
    this.lab.step(f"{node}: unplugged")
    this.lab.hosts.cut(node)
    this.host_repairs.append(partial(this.lab.step, f"{node}: plugged in"))
    this.host_repairs.append(partial(this.lab.hosts.heal, node))


@action
def unplug(this: Round) -> None:
    _unplug(this, this.host())


@action
def partition(this: Round) -> None:
    """A host hears nothing from one or both of the others. Clients still reach it."""
    node = this.host()
    first, second = (each for each in ADDRESSES if each != node)
    others = this.pick(((first,), (second,), (first, second)))
    this.situation.cut |= {frozenset((node, other)) for other in others}
    this.lab.step(f"{node}: hears nothing from {' and '.join(others)}")
    senders = ", ".join(ADDRESSES[other] for other in others)
    chain = f"chain input {{ type filter hook input priority 0; ip saddr {{ {senders} }} drop; }}"
    nft = partial(this.lab.hosts[node].in_network, "nft")
    nft(f"table ip partition {{ {chain}; }}")
    this.host_repairs.append(partial(this.lab.step, f"{node}: hears all again"))
    this.host_repairs.append(partial(nft, "flush ruleset"))


@action
def full_disk(this: Round) -> None:
    node = this.intact_host()
    host = this.lab.hosts[node]
    this.situation.impaired.add(node)
    this.lab.harmed |= {(node, shape.name) for shape in this.lab.shapes}
    this.lab.step(f"{node}: the disk is full")
    host.fill_disk()
    # The node notices only when its files must grow.
    put = "head -c 500000 /dev/zero | raftctl kv put ballast -"
    this.lab.type(node, f"for each in 1 2 3 4; do {put}; done")
    this.disk_repairs += [partial(this.lab.step, f"{node}: the disk has space"), host.free_disk]


def _use_mount(this: Round, shape: Shape) -> None:
    """Somebody's shell is in the mount, when the set must leave."""
    node, is_planned = this.pick(this.holders(shape)), this.pick((False, False, True))
    this.situation.mount_in_use.add((node, shape.name))
    shell = f"shell-in-{shape.name}"
    this.lab.type(node, f"systemd-run -G -u {shell} sh -c 'cd {shape.mount}; exec sleep infinity'")
    this.repair_on(node, f"systemctl stop {shell} || true")
    if is_planned:
        this.lab.type(node, f"raftctl units move {shape.unit} {this.standby(shape)}")
    else:
        _unplug(this, node)


@action
def mount_in_use(this: Round) -> None:
    _use_mount(this, this.shape(lambda each: each.mount and not each.is_fenced))


# ---- fencing


@action
def fenced_mount_in_use(this: Round) -> None:
    _use_mount(this, this.shape(lambda each: each.is_fenced))


@action
def disturb_keeper(this: Round) -> None:
    node = this.host(this.shape(lambda each: each.is_fenced))
    how = this.pick(("restart", "kill --signal=KILL", "kill --signal=STOP"))
    if how.endswith("STOP"):
        this.situation.frozen_keepers.add(node)
        this.repair_on(node, f"systemctl kill --signal=CONT {KEEPER}")
    this.lab.type(node, f"systemctl {how} {KEEPER}")


# ---- standbys that are set up badly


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
        """The drop-in is back, but a set that runs without it must still be a finding."""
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
