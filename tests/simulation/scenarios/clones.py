"""`boot_clone` starts a copy of a running member's disk at another address.

a clone takes nothing over    it stops itself, no member has admitted it, and one has recorded it.
                              It renews no session, and answers no request about sessions

It sends under the member's name, and gets the answers. Requests to that name reach the original.
"""

from __future__ import annotations

from contextlib import ExitStack
from functools import partial

import trio

from raftd.node.peers.clones import IsClone
from raftd.node.start import open_data
from raftd.state_machine import features
from raftd.storage.disk import Disk
from raftd.wire.client_messages import SessionsRequest
from tests.raftd.storage.simulation import DATA, SimulatedFiles
from tests.simulation.scenarios.keys import SimulatedKeyStore
from tests.simulation.simulator.host import Host
from tests.simulation.simulator.hosts import CLUSTER_ID
from tests.simulation.simulator.process import Process
from tests.simulation.simulator.violation import Violation

NOTHING = "a clone takes nothing over"
POLL = 0.02


class Clone(Process):
    """The checks of the members do not look at it."""

    error = None
    renews = False

    def _watch(self):
        """Somebody asks for its status at once, so it has requests to send."""
        self.machine.watch = lambda batch, results: None
        self.scheduler.in_task(partial(self.node.status, timeout=1.0))
        self.scheduler.in_task(self._try_to_renew)

    async def _try_to_renew(self):
        """As the holder's node, and as a voter."""
        renewals = self.node.renewals
        while self.node.feature_level < features.RELEASE_0_4:  # noqa: ASYNC110
            await trio.sleep(POLL)
        while True:
            for answer in (renewals.renew(()), renewals.handle(SessionsRequest("renew", 0))):
                answer.when_done(self._renewed)
            await trio.sleep(POLL)

    def _renewed(self, answer):
        self.renews |= answer.error is None

    def _ended(self, error):
        self.error = error


async def boot_clone(world, original):
    """Raises Violation."""
    world.count("clone")
    world.say(f"a copy of {original.name} starts")
    clone = _copy(world, original)
    others = [each for each in world.up if each is not original]
    with trio.move_on_after(3 * world.plan.settings.election_timeout[1]):
        await clone.run()
    clone.is_dead = True
    for other in others:
        known = other.disk.known_peers.get(original.name)
        if known is not None and known.incarnation == clone.disk.identity.incarnation:
            raise Violation(NOTHING, f"{other.name} has admitted the copy of {original.name}")
    if clone.renews:
        raise Violation(NOTHING, f"the copy of {original.name} takes part in renewing sessions")
    if clone.error is None or not clone.error.subgroup(IsClone):
        raise Violation(NOTHING, f"the copy of {original.name} does not stop: {clone.error!r}")
    if not any(each.kind == "clone" for other in others for each in other.node.recorder.events):
        raise Violation(NOTHING, f"nobody has recorded the copy of {original.name}")


def _copy(world, original):
    plan = world.plan
    host = Host(original.name, f"{plan.seed} copy", original.host.initial, plan.disk_latency)
    seen = original.host.files.seen
    image = {path: None if each.directory else bytes(each.content) for path, each in seen.items()}
    host.files = SimulatedFiles(image, seed=plan.seed)
    host.keys = SimulatedKeyStore(host)

    def open_disk(last_applied):
        return Disk.open(
            DATA,
            name=host.name,
            cluster_id=CLUSTER_ID,
            initial=host.initial,
            membership_index=original.host.membership_index,
            segment_bytes=plan.segment_bytes,
            tail_bytes=plan.settings.tail_bytes,
            last_applied=last_applied,
            files=host.files,
        )

    disk, machine = open_data(open_disk, partial(original.machine.copy, host.files), ExitStack())
    return Clone(world, host, disk, machine)
