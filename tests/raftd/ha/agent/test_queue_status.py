"""The published status catches up with the real one, whichever writes time out."""

import random
from types import SimpleNamespace

import pytest

from raftd.errors import OutcomeUnknown
from raftd.ha.agent.agent import Agent
from raftd.ha.agent.lock import QueuePlace
from raftd.ha.agent.queue import Queue
from raftd.workloads.status import QueueStatus


class Place(QueuePlace):
    _lock_request = None
    lease = 1

    def __init__(self):
        self.state = QueueStatus.WAITS


class UnreliableQueue(Queue):
    """A write that times out is lost, or is applied later. Writes keep their order."""

    def __init__(self, dice):
        self.unit, self.dice = "app.service", dice
        self.stored, self.delayed, self.works = QueueStatus.WAITS, None, True

    def own(self, place):
        return SimpleNamespace(state=self.stored)

    def write(self, put, only_if):
        if not self.works:
            self.delayed = self.dice.choice([self.delayed, put.value])
            raise OutcomeUnknown("timed out")
        self.stored, self.delayed = put.value, None


@pytest.mark.parametrize("seed", range(3))
def test_a_write_with_an_unknown_outcome_leaves_no_outdated_status(seed):
    dice = random.Random(seed)
    queue = UnreliableQueue(dice)
    agent = SimpleNamespace(
        follow_reset=lambda: False,
        queue=queue,
        tenure=SimpleNamespace(place=Place()),
        host=SimpleNamespace(debug=lambda *_: None),
        state=SimpleNamespace(name="WAITING"),
    )
    for _ in range(200):
        status, queue.works = (
            dice.choice([QueueStatus.WAITS, QueueStatus.BROKEN]),
            dice.random() < 0.5,
        )
        Agent.publish_status(agent, status)
        if queue.works or dice.random() < 0.5:
            queue.stored, queue.delayed = queue.delayed or queue.stored, None
        assert queue.stored == status or not queue.works
