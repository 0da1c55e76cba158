"""`better` and `should_return` choose the right host, for seeded random queues."""

import random
from types import SimpleNamespace

import pytest

from raftd.workloads import agents, preferences, services
from raftd.workloads.preferences import Preference
from raftd.workloads.services import AGENT_STOPPED, WAS_MOVED, Candidate, Move
from raftd.workloads.status import QueueStatus

NODES = ("a", "b", "c", "d")
STATES = (
    QueueStatus.WAITS,
    QueueStatus.WAITS,
    QueueStatus.WAITS,
    QueueStatus.UNFIT,
    "has failed",
    f"{QueueStatus.BROKEN}has failed",
    f"{QueueStatus.CANNOT_START}masked",
)


def chosen_by_0_2(queue, wanted, drained):
    def trouble(each):
        if each.state.startswith(QueueStatus.BROKEN):
            return 0 if each.node == wanted else 2
        return {QueueStatus.WAITS: 0, QueueStatus.UNFIT: 4}.get(each.state, 3)

    return min(queue, key=lambda each: (trouble(each), each.node in drained, each.node != wanted))


def some(rng):
    return rng.sample(NODES, rng.randint(0, len(NODES)))


def holder_at_rest(queue, wanted, drained, order, old):
    """Return the final holder. Each holder yields the lock or clears the requested move."""
    for _ in range(4 * len(queue)):
        if queue[0].node in old:
            passes = chosen_by_0_2(queue, wanted, drained) is not queue[0]
        else:
            passes = services.better(queue, wanted, drained, order) is not None
        if passes:
            queue = [*queue[1:], queue[0]]
        elif wanted is None:
            return queue[0]
        else:
            wanted = None
    return None


def test_the_lock_settles_on_an_eligible_host_with_any_mix_of_releases():
    for seed in range(5000):
        rng = random.Random(seed)
        nodes = rng.sample(NODES, rng.randint(1, 4))
        queue = [Candidate(node, n, rng.choice(STATES), 0) for n, node in enumerate(nodes)]
        drained, order, old = some(rng)[:2], some(rng), some(rng)
        holder = holder_at_rest(queue, rng.choice((None, *NODES)), drained, order, old)
        assert holder is not None, seed
        fit = [
            each.node
            for each in queue
            if each.state == QueueStatus.WAITS and each.node not in drained
        ]
        assert holder.node in fit or not fit, seed
        if not old and (best := [node for node in order if node in fit]):
            assert holder.node == best[0], seed


def test_a_broken_host_tries_again_before_one_that_cannot_start():
    queue = [
        Candidate("a", 1, f"{QueueStatus.CANNOT_START}masked", 0),
        Candidate("b", 2, f"{QueueStatus.BROKEN}no", 0),
    ]
    assert services.better(queue, None, (), ["a"]).node == "b"
    assert services.better([Candidate("c", 3, QueueStatus.RUNS, 0), *queue], "a", ()) is None


def test_only_the_most_preferred_eligible_host_requests_failback():
    asked = 0
    for seed in range(3000):
        rng = random.Random(seed)
        first, *others = rng.sample(NODES, 4)
        queue = [
            Candidate(
                first,
                0,
                rng.choice(
                    (QueueStatus.RUNS, QueueStatus.RUNS, QueueStatus.WAITS, QueueStatus.HELD_SILENT)
                ),
                0,
            )
        ]
        queue += [Candidate(node, n, rng.choice(STATES), 0) for n, node in enumerate(others, 1)]
        liked = Preference(tuple(some(rng)), rng.choice((0, 5, 5)), rng.random() < 0.2)
        now = {"fit_ms": rng.choice((4, 5, 9)), "is_rebooting": rng.random() < 0.2}
        drained = others[: rng.randint(0, 1)]
        asking = [
            each.node
            for each in queue
            if preferences.should_return(liked, queue, drained, each.lease, **now)
        ]
        fit = [each.node for each in queue if each.works and each.node not in drained]
        best = [node for node in liked.nodes if node in fit][:1]
        is_due = 0 < liked.return_after_ms <= now["fit_ms"] and not now["is_rebooting"]
        may = (
            is_due
            and not liked.suspended
            and queue[0].state == QueueStatus.RUNS
            and best != [first]
        )
        assert asking == (best if may else []), seed
        asked += len(asking)
    assert asked > 100


@pytest.mark.parametrize(
    ("move", "modified", "last"),
    [
        (Move("b"), 1, "a"),  # a has begun a start since
        (Move("b"), 9, "b"),  # an agent of 0.2 has run it since
        (Move("", "a", AGENT_STOPPED), 9, "a"),
        (Move("", "a", WAS_MOVED), 9, None),
        (Move("", "a", "has failed"), 9, None),
    ],
)
def test_the_last_holder_is_from_the_newer_key_unless_the_set_failed_or_was_moved(
    move, modified, last
):
    service = SimpleNamespace(value=services.encode(move).encode(), modified=modified)
    assert preferences.last_holder(SimpleNamespace(value=b"a", modified=5), service) == last


@pytest.mark.parametrize("value", [b"\xff", "[" * 5000, "7", '{"units": 1, "nodes": {}}'])
def test_an_invalid_record_is_decoded_as_the_defaults(value):
    assert (agents.decode(value), preferences.decode(value)) == (agents.Report(), Preference())
