"""The sets of the routine mode, and `Cluster`, a model of their setup on each host. No IO.

A *resource* is a service's unit name or a bare IP address. Addresses move between sets, so the
observer has a shape for each resource instead of each set.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import NamedTuple

from tests.hosts.chaos.shapes import UNITS, Shape, serving

IPS = tuple(f"192.0.2.{each}" for each in range(20, 27))
PORTS = {"shop.service": 8001, "wiki.service": 8002}
GROUP = "front.target"
BARE = f"raftd-address@{IPS[0]}-24.service"
SETS = (*PORTS, GROUP, BARE)


def short_name(unit: str) -> str:
    return IPS[0] if unit == BARE else unit.partition(".")[0]


def unit_of(resource: str) -> str:
    return f"raftd-address@{resource}-24.service" if resource in IPS else resource


def _service(unit: str) -> Shape:
    name = short_name(unit)
    return Shape(name, unit, unit, {f"{UNITS}/{unit}": serving(name, PORTS[unit])})


SERVICES = {unit: _service(unit) for unit in PORTS}
RESOURCES = SERVICES | {
    ip: Shape(ip, unit_of(ip), "", {}, addresses=(ip,), only_addresses_move=True) for ip in IPS
}


class Setup(NamedTuple):
    """One set on one host."""

    unit: str
    addresses: frozenset[str] = frozenset()
    options: dict[str, str] = {}  # noqa: RUF012
    """For each setting, the option that sets it, such as `--ttl=8s`."""

    @property
    def resources(self) -> frozenset[str]:
        return self.addresses | ({self.unit} & PORTS.keys())

    def add_words(self) -> list[str]:
        name = {BARE: [], GROUP: ["--name", short_name(GROUP)]}.get(self.unit, [self.unit])
        addresses = [f"--address={ip}/24" for ip in sorted(self.addresses)]
        return ["add", *name, *addresses, *self.options.values()]

    def drops_from(self, old: Setup) -> bool:
        """Return whether this setup lacks an address or a setting that `old` has."""
        return bool(old.addresses - self.addresses or old.options.keys() - self.options.keys())

    def set_words(self, old: Setup) -> list[str] | None:
        """Return the `units set` command that turns `old` into this setup, if there is one."""
        dropped = old.options.keys() - self.options.keys()
        if "check" in dropped:
            dropped.discard("check-grace")
        if self == old or dropped - {"check", "notify", "preflight"}:
            return None
        return [
            *("set", short_name(self.unit)),
            *(f"--address={ip}/24" for ip in sorted(self.addresses - old.addresses)),
            *(f"--remove-address={ip}" for ip in sorted(old.addresses - self.addresses)),
            *(each for each in self.options.values() if each not in old.options.values()),
            *(f"--no-{each}" for each in sorted(dropped)),
        ]


@dataclass
class Cluster:
    """The effect of the commands that have succeeded."""

    setups: dict[str, dict[str, Setup]] = field(default_factory=lambda: {u: {} for u in SETS})
    """By elected unit and host."""
    held: set[str] = field(default_factory=set)
    drained: set[str] = field(default_factory=set)
    recorded: dict[str, set[str]] = field(default_factory=dict)
    """The addresses in each set's record, as of the last read."""

    @property
    def units(self) -> list[str]:
        """The sets that at least one host has."""
        return [unit for unit in SETS if self.setups[unit]]

    def resources(self, unit: str) -> set[str]:
        """Return what the set contains on any host."""
        return {each for setup in self.setups[unit].values() for each in setup.resources}

    def owner(self, resource: str) -> str | None:
        return next((unit for unit in SETS if resource in self.resources(unit)), None)

    def lacks_address(self, node: str, unit: str) -> bool:
        """Return whether the host is only the set's last resort."""
        return not self.recorded.get(unit, set()) <= self.setups[unit][node].addresses

    def candidates(self, unit: str) -> set[str]:
        """Return the hosts on which the set may stay."""
        nodes = set(self.setups[unit])
        undrained = nodes - self.drained
        if unit in self.held or all(self.lacks_address(node, unit) for node in undrained):
            return nodes
        return undrained
