"""Faults of power, networks and disks."""

from __future__ import annotations

from functools import partial

from tests.hosts.chaos.rounds import Round, action
from tests.hosts.chaos.shapes import Shape
from tests.hosts.package.hosts import ADDRESSES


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


def unplug_host(this: Round, node: str) -> None:
    this.situation.impaired.add(node)
    this.lab.step(f"{node}: unplugged")
    this.lab.hosts.cut(node)
    this.host_repairs.append(partial(this.lab.step, f"{node}: plugged in"))
    this.host_repairs.append(partial(this.lab.hosts.heal, node))


@action
def unplug(this: Round) -> None:
    unplug_host(this, this.host())


@action
def unplug_with_frozen_docker(this: Round) -> None:
    """The container must be killed although its engine does not respond."""
    shape = this.shape(lambda each: each.slice)
    node = this.pick(this.holders(shape))
    this.lab.harmed.add((node, shape.name))
    this.lab.type(node, "systemctl kill --signal=STOP docker containerd")
    this.repair_on(node, "systemctl kill --signal=CONT docker containerd")
    unplug_host(this, node)


@action
def partition(this: Round) -> None:
    """A host cannot be called, or hears nothing from one or both of the others. Clients still
    reach it."""
    node = this.host()
    if this.pick((False, True)) and node in this.lab.upgraded_hosts():
        block_calls(this, node)
        return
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


def block_calls(this: Round, node: str) -> None:
    """A firewall drops the calls of the other nodes, but lets the host call them."""
    this.situation.cut |= {frozenset((node, other)) for other in ADDRESSES if other != node}
    this.lab.step(f"{node}: cannot be called")
    chain = "chain input { type filter hook input priority 0; tcp dport 7001 drop; }"
    nft = partial(this.lab.hosts[node].in_network, "nft")
    nft(f"table ip firewall {{ {chain}; }}")
    this.host_repairs.append(partial(this.lab.step, f"{node}: can be called again"))
    this.host_repairs.append(partial(nft, "flush ruleset"))


def _lose_links(this: Round, nodes: list[str]) -> None:
    """The hosts lose their link to the clients' network. The cluster's network still works."""
    lab = this.lab
    affected = [each for each in lab.shapes if each.uses_client_network]
    this.situation.unfit |= {(node, shape.name) for node in nodes for shape in affected}

    def switch(*, is_up: bool) -> None:
        lab.step(f"{', '.join(nodes)}: the link to the clients is {'up' if is_up else 'down'}")
        for node in nodes:
            lab.clients.set_link(node, is_up=is_up)

    switch(is_up=False)
    this.host_repairs.append(partial(switch, is_up=True))


@action
def link_loss(this: Round) -> None:
    _lose_links(this, this.chance.sample(list(ADDRESSES), this.pick((1, 1, 2))))


@action
def link_loss_on_all(this: Round) -> None:
    _lose_links(this, list(ADDRESSES))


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
    if not shape.has_shared_disk:  # Otherwise, the agent must kill the shell.
        this.situation.mount_in_use.add((node, shape.name))
    shell = f"shell-in-{shape.name}"
    this.lab.type(node, f"systemd-run -G -u {shell} sh -c 'cd {shape.mount}; exec sleep infinity'")
    this.repair_on(node, f"systemctl stop {shell} || true")
    if is_planned:
        this.lab.type(node, f"raftctl units move {shape.unit} {this.standby(shape)}")
    else:
        unplug_host(this, node)


@action
def mount_in_use(this: Round) -> None:
    _use_mount(this, this.shape(lambda each: each.mount and not each.is_fenced))


@action
def fenced_mount_in_use(this: Round) -> None:
    _use_mount(this, this.shape(lambda each: each.is_fenced))
