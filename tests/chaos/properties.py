"""What must hold, in a `Situation` that the actions have made. No IO.

1. Two hosts never have parts of one set, except a mount that is in use, in a set without fencing.
2. If a quorum and a host that can run the set exist, clients get an answer within RECOVERY_S of the
   last action. This does not hold while the set is held, its holder cannot stop it, or its holder's
   set differs.
3. When clients have had no answer for SILENCE_S, `raftctl status --check` is not OK on any host.
   Within RECOVERY_S of the repair, it is OK on all, apart from lab.py's LINGERING findings.
4. The watchdog never resets a host that can stop its fenced set in time.

For 2 and 3, a frozen service counts only if it has a check.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from tests.chaos.observer import Parts
from tests.chaos.shapes import Shape
from tests.package.hosts import ADDRESSES

RECOVERY_S = 90
"""An agent waits up to a minute before it tries a set again that has failed on its host."""
SILENCE_S = 30

Places = set[tuple[str, str]]
"""Pairs of a host and the name of a shape."""


class Violation(Exception):
    """A property does not hold."""


@dataclass
class Situation:
    """What has been done to the hosts, and is not yet repaired."""

    off: set[str] = field(default_factory=set)
    """Hosts that are off, or on their way down or up."""
    impaired: set[str] = field(default_factory=set)
    """Hosts that run, but count neither for a quorum nor as a place for a set."""
    cut: set[frozenset[str]] = field(default_factory=set)
    """Pairs of hosts between which messages are lost."""
    held: set[str] = field(default_factory=set)
    unfit: Places = field(default_factory=set)
    differs: Places = field(default_factory=set)
    frozen: Places = field(default_factory=set)
    mount_in_use: Places = field(default_factory=set)
    frozen_agents: Places = field(default_factory=set)
    frozen_keepers: set[str] = field(default_factory=set)

    def are_two_holders(self, shape: Shape, parts: Parts) -> bool:
        def only_cannot_unmount(node: str) -> bool:
            return parts[node] == {shape.mount} and (node, shape.name) in self.mount_in_use

        return sum(shape.is_fenced or not only_cannot_unmount(node) for node in parts) > 1

    def may_reset(self, node: str, shape: Shape) -> bool:
        if not shape.is_fenced:
            return False
        if node in self.frozen_keepers:
            return True
        cannot_stop = (node, shape.name) in self.mount_in_use | self.frozen_agents
        return cannot_stop and node not in self._sure_of_a_quorum()

    def must_serve(self, shape: Shape, parts: Parts) -> bool:
        if shape.name in self.held or self.is_frozen_unseen(shape, parts):
            return False
        for node in parts:
            if (node, shape.name) in self.differs:
                return False
            if (node, shape.name) in self.mount_in_use and node not in self.impaired:
                return False
        return any((node, shape.name) not in self.unfit for node in self._sure_of_a_quorum())

    def is_frozen_unseen(self, shape: Shape, parts: Parts) -> bool:
        return not shape.has_check and any((node, shape.name) in self.frozen for node in parts)

    def _sure_of_a_quorum(self) -> list[str]:
        """The hosts that reach the leader, whichever host of a quorum that is."""
        working = [node for node in ADDRESSES if node not in self.off | self.impaired]

        def reaches(node: str) -> set[str]:
            return {other for other in working if frozenset((node, other)) not in self.cut}

        may_lead = {node for node in working if len(reaches(node)) > len(ADDRESSES) / 2}
        return [node for node in working if may_lead and may_lead <= reaches(node)]
