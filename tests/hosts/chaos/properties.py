"""What must hold, in a `Situation` that the actions have made. No IO.

1. Two hosts never have parts of one set. In a set without fencing and without a shared disk, a
   mount may stay while it is in use, and a mount or a socket may stay while systemd cannot run.
2. If a quorum and a host that can run the set exist, clients get an answer within RECOVERY_S of the
   last action. This does not hold while the set is held, its holder cannot stop it, or its holder's
   set differs. A set with local data or an unfenced shared disk may also wait for a host, but only
   if that host is really unavailable, and the status names it with the command that ends the wait.
3. When clients have had no answer for SILENCE_S, `raftctl status --check` is not OK on any host.
4. The watchdog never resets a host that can stop its fenced set in time.
5. Self-healing: within RECOVERY_S of the repair, the status is OK on all hosts, although nobody
   restarts an agent or runs raftctl. Only lab.py's LINGERING findings may remain, and a broken
   standby on which the set has really failed. That standby takes over within HEALING_S when no
   other host can serve.
6. OK means that failover would work: if the status is OK and a holder loses power, the host that
   `raftctl units` showed as NEXT takes over. A fault that only a start can reveal is exempt.
7. needrestart and `systemctl enable` move no set. An enabled set is reported within NOTICE_S.
8. Stable: during a trouble (actions/troubles.py) without a partition, an address neither moves nor
   disappears, unless its check fails. Only memory pressure gives a check a reason to fail.
9. Truthful: after a single fault, `raftctl explain` reports the host and the cause of that fault,
   and the outage that the client saw (explanations.py).
10. No finding about the setup appears without a matching fault (false_alarms.py).
11. A holder that cannot be called gives up exactly the sets that should move (one_way.py).
12. No upper bound in `raftctl events` is below the time for which the set ran nowhere (bounds.py).
13. A set with local data never runs on another host than its first one.

For 2 and 3, a service that is frozen, or that a trouble may block, counts only if it has a check.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field

from tests.hosts.chaos.observer import Parts
from tests.hosts.chaos.shapes import Shape
from tests.hosts.package.findings import Finding
from tests.hosts.package.hosts import ADDRESSES

RECOVERY_S = 90
"""An agent waits up to a minute before it tries a set again that has failed on its host."""
HEALING_S = 360
"""A broken standby waits up to five minutes before it offers to replace an unhealthy holder."""
SILENCE_S = 30
NOTICE_S = 20

Places = set[tuple[str, str]]
"""Pairs of a host and the name of a shape."""


class Violation(Exception):
    """A property does not hold."""


def awaited_host(shape: Shape, finding: Finding) -> str | None:
    """Return the host for which the set waits according to a finding that also has the remedy."""
    if (finding["code"], finding.get("subject")) != ("service-down", shape.unit):
        return None
    command = f"`raftctl units record {shape.unit}"
    match = None
    if shape.has_shared_disk:
        match = re.search(rf"{command} --confirm-off (node\d)`", finding["cause"])
    elif shape.has_local_data:
        match = re.search(rf" is on (node\d)\.[^`]*{command} --data-on ", finding["cause"])
    return match[1] if match else None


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
    drained: set[str] = field(default_factory=set)
    unfit: Places = field(default_factory=set)
    crashing: Places = field(default_factory=set)
    """The unfit places with a crash loop, which only a start can reveal."""
    differs: Places = field(default_factory=set)
    frozen: Places = field(default_factory=set)
    mount_in_use: Places = field(default_factory=set)
    frozen_agents: Places = field(default_factory=set)
    frozen_keepers: set[str] = field(default_factory=set)
    stays: dict[str, str] = field(default_factory=dict)
    """For each set that must not move, its host."""
    stable: dict[str, str] = field(default_factory=dict)
    """For each set whose addresses must be present all the time, its host."""
    troubled: set[str] = field(default_factory=set)
    """Hosts on which any command may hang."""
    slow_systemd: set[str] = field(default_factory=set)
    """Hosts whose systemd may be unable to unmount a file system or close a socket in time."""
    slow_probes: set[str] = field(default_factory=set)
    """Hosts on which the probes of a healthy service may time out."""
    awaited: dict[str, str] = field(default_factory=dict, compare=False)
    """For each set that the status has reported as waiting for a host, that host."""

    def lost_addresses(self, shape: Shape, parts: Parts) -> set[str]:
        """Return the addresses that had to stay on their host, but are not there."""
        node = self.stable.get(shape.name)
        return set(shape.addresses) - parts.get(node, set()) if node else set()

    def forbidden_move(self, shape: Shape, parts: Parts) -> str | None:
        """Return the host to which the set has moved, if it had to stay."""
        return next((node for node in parts if node != self.stays.get(shape.name, node)), None)

    def are_two_holders(self, shape: Shape, parts: Parts) -> bool:
        def is_excused(node: str) -> bool:
            if node in self.slow_systemd:
                return parts[node] <= {shape.mount, shape.socket}
            return parts[node] == {shape.mount} and (node, shape.name) in self.mount_in_use

        is_strict = shape.is_fenced or shape.has_shared_disk
        return sum(is_strict or not is_excused(node) for node in parts) > 1

    def may_reset(self, node: str, shape: Shape) -> bool:
        if not shape.is_fenced:
            return False
        if node in self.frozen_keepers:
            return True
        cannot_stop = (node, shape.name) in self.mount_in_use | self.frozen_agents
        return (cannot_stop or node in self.slow_systemd) and node not in self._sure_of_a_quorum()

    def must_serve(self, shape: Shape, parts: Parts) -> bool:
        if shape.name in self.held or self.is_frozen_unseen(shape, parts):
            return False
        for node in parts:
            if (node, shape.name) in self.differs:
                return False
            if (node, shape.name) in self.mount_in_use and node not in self.impaired:
                return False
        able = {node for node in self._sure_of_a_quorum() if (node, shape.name) not in self.unfit}
        if any(name == shape.name for _, name in self.crashing):
            able -= self.drained  # a crash loop moves only to an eligible standby
        if awaited := self.awaited.get(shape.name):
            # A host can release a disk even if it cannot run the set.
            available = able if shape.has_local_data else self._sure_of_a_quorum()
            if awaited not in available:
                return False
        return bool(able)

    def is_frozen_unseen(self, shape: Shape, parts: Parts) -> bool:
        is_frozen = any((node, shape.name) in self.frozen for node in parts)
        # A timer has no parts between its runs, so it may be on any host.
        may_be_blocked = any(node in parts or not parts for node in self.troubled - self.impaired)
        return not shape.has_check and (is_frozen or may_be_blocked)

    def _sure_of_a_quorum(self) -> list[str]:
        """The hosts that reach the leader, whichever host of a quorum that is."""
        working = [node for node in ADDRESSES if node not in self.off | self.impaired]

        def reaches(node: str) -> set[str]:
            return {other for other in working if frozenset((node, other)) not in self.cut}

        may_lead = {node for node in working if len(reaches(node)) > len(ADDRESSES) / 2}
        return [node for node in working if may_lead and may_lead <= reaches(node)]
