"""The ways in which a host can be degraded although it answers heartbeats: `degrade` and `KINDS`.

Delays scale with the shortest election timeout. The figures below are for the default of 1 s.
"""

from __future__ import annotations

import math
from functools import partial

from raftd.transport.transport import BACKLOG_BYTES

PACKET_BYTES = 1400
LOSS = 0.3
"""The share of packets that a link with heavy packet loss drops."""
LARGE_KINDS = ("loses large messages", "sends no large messages", "receives no large messages")
SLOW_KINDS = ("heavy packet loss", "slow uplink", "slow disk", "mostly stopped")
KINDS = (*LARGE_KINDS, *SLOW_KINDS, "hung disk")


def degrade(world, host, kind, random, share=1.0):
    """Degrade `host` until the world is healed. `share` scales the delay of an uplink or disk."""
    world.count(f"degraded: {kind}")
    world.say(f"---- {host.name} is degraded: {kind}")
    unit = world.plan.settings.election_timeout[0]
    outward = [(host.name, other) for other in world.nodes if other != host.name]
    inward = [(other, name) for name, other in outward]
    links = world.network.links
    match kind:
        case "loses large messages":
            links |= {pair: _SmallOnly(world, unit) for pair in outward + inward}
        case "sends no large messages":
            links |= {pair: _SmallOnly(world, unit) for pair in outward}
        case "receives no large messages":
            links |= {pair: _SmallOnly(world, unit) for pair in inward}
        case "heavy packet loss":
            links |= dict.fromkeys(outward + inward, partial(_retransmissions, random, unit))
        case "slow uplink":
            links |= dict.fromkeys(outward, lambda size: 0.7 * unit * share)
        case "narrow uplink":
            links |= dict.fromkeys(outward, _Narrow(world))
        case "slow disk":
            host.slow_disk = 1.2 * unit * share
        case "hung disk":
            host.stalls = lambda function: True
        case "mostly stopped":
            host.run_period = unit * random.choice((0.5, 1.0, 1.0, 4.0))
            _stop(world, host)
        case _:
            raise ValueError(kind)


def repair(world):
    for host in world.nodes.values():
        host.stalls, host.run_period = None, 0.0
    world.heal()


class _SmallOnly:
    """A link with a wrong MTU. Below `BACKLOG_BYTES`, a lost message shares its connection
    with the heartbeats, and blocks them until the transport connects again."""

    def __init__(self, world, unit):
        self._world = world
        self._unit = unit
        self._blocked_until = 0.0

    def __call__(self, size):
        now = self._world.now
        if PACKET_BYTES < size < BACKLOG_BYTES and now >= self._blocked_until:
            self._blocked_until = now + 2 * self._unit
        return math.inf if size > PACKET_BYTES or now < self._blocked_until else 0.0


class _Narrow:
    """An uplink of 4 Mbit/s, on which each message waits for the earlier ones."""

    def __init__(self, world):
        self._world = world
        self._free_at = 0.0

    def __call__(self, size):
        self._free_at = max(self._free_at, self._world.now) + size / 500_000
        return self._free_at - self._world.now


def _retransmissions(random, unit, size):
    """TCP sends a lost packet again after 0.2 s, and doubles that time for each further loss."""

    def delay():
        losses = 0
        while losses < 5 and random.random() < LOSS:
            losses += 1
        return 0.2 * unit * (2**losses - 1)

    return max(delay() for _ in range(size // PACKET_BYTES + 1))


def _stop(world, host):
    """The process runs for only 5 % of each period."""
    if host.run_period and host.process is not None:
        host.process.stop()
        world.after(0.95 * host.run_period, _resume, world, host)


def _resume(world, host):
    if host.run_period and host.process is not None:
        host.process.resume()
        world.after(0.05 * host.run_period, _stop, world, host)
