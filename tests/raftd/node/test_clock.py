"""Whatever a minority's clocks show, a node's times are those of some right clock."""

from random import Random

import pytest
import trio

from raftd.node.admin import clocks
from raftd.node.clock import INTERVAL, TOLERANCE, Clock
from raftd.scheduler.future import Future
from raftd.wire.client_messages import ReportRequest
from raftd.workloads.clocks import agreed_ms, majority_bounds
from tests.raftd.node.cluster import NOON, running

NOW = 1_800_000_000.0


def compare(clock, times, voters):
    clock.update(majority_bounds([time - trio.current_time() for time in times], voters))


async def test_a_minority_of_wrong_clocks_has_no_effect(autojump_clock):
    """Once the right clocks have all responded, that also holds while some of them do not."""
    random = Random(0)
    for _ in range(1000):
        voters = random.choice((3, 4, 5, 7))
        quorum = voters // 2 + 1
        right = [NOW + random.uniform(0, 1) for _ in range(quorum)]
        wrong = [NOW + random.choice((-1, 1)) * 86_400 for _ in range(voters - quorum)]
        own, *others = random.sample(right + wrong, voters)
        clock, has_quorum, has_agreed = Clock(lambda own=own: own), False, False
        for _ in range(3):
            responding = [own, *(time for time in others if random.random() < 0.7)]
            compare(clock, responding, voters)
            has_quorum |= len(responding) >= quorum
            has_agreed |= set(right) <= set(responding)
            assert clock.is_current == (len(responding) >= quorum)
            assert (clock.reached() is not None) == has_quorum
            earliest, latest = clock.bounds()
            if has_quorum:
                assert clock.reached() == earliest <= max(right)
                assert latest >= min(right)
            if has_agreed:
                assert latest - earliest <= TOLERANCE
            if own in right or has_agreed:
                assert abs(clock.now() - NOW) <= TOLERANCE
        ahead_ms = [round((time - own) * 1000) for time in (own, *others)]
        assert agreed_ms(int(own * 1000), [*ahead_ms, None]) / 1000 == pytest.approx(NOW, abs=1.1)


@pytest.mark.parametrize("jump", [-3600, 3600])
async def test_a_jump_of_the_own_clock_has_no_effect_before_the_next_comparison(
    autojump_clock, jump
):
    own = NOW
    clock = Clock(lambda: own)
    compare(clock, [NOW] * 3, 3)
    own += jump
    assert (clock.now(), clock.is_current) == (NOW, False)
    compare(clock, [own] * 3, 3)
    assert (clock.now(), clock.is_current) == (own, True)


async def test_followers_ask_on_demand_and_do_not_wait_for_a_silent_voter(
    autojump_clock, tmp_path, monkeypatch
):
    async with running(tmp_path) as cluster:
        leader, (wrong, silent) = await cluster.leader(), await cluster.followers()
        await trio.sleep(INTERVAL / 5)
        assert leader.node.core.clock.is_current
        assert wrong.node.core.clock.reached() is None

        wrong.clock_error, node, asked = 3600, wrong.node, []
        call = node.peers.call
        monkeypatch.setattr(node.peers, "call", lambda *a, **k: asked.append(a[1]) or call(*a, **k))
        async with trio.open_nursery() as nursery:
            for _ in range(20):
                nursery.start_soon(clocks.refresh, node.core, node.peers)
        assert sum(isinstance(each, ReportRequest) for each in asked) == 2
        assert node.core.clock.now() == pytest.approx(NOON + trio.current_time(), abs=1)

        monkeypatch.setattr(silent.node.status_view, "handle_report", lambda _: Future())
        wrong.clock_error = 0
        with trio.fail_after(0.2):
            await clocks.refresh(node.core, node.peers)
        assert node.core.clock.is_current


async def test_a_comparison_expires_but_its_time_keeps_advancing(autojump_clock):
    await trio.sleep(100)
    clock = Clock(lambda: NOW + 3600 + trio.current_time())
    assert clock.bounds() == (NOW + 3700, NOW + 3700)
    compare(clock, [NOW] * 2, 3)
    assert (clock.compared_at, clock.is_current) == (100, True)
    await trio.sleep(INTERVAL)
    later = NOW + INTERVAL
    assert (clock.now(), clock.reached(), clock.bounds()) == (later, later, (later, later))
    assert (clock.is_current, clock.has_jumped) == (False, False)


@pytest.mark.parametrize("error", [-TOLERANCE, TOLERANCE])
async def test_an_own_clock_within_the_tolerance_is_used(autojump_clock, error):
    clock = Clock(lambda: NOW + error)
    compare(clock, [NOW] * 2, 3)
    assert clock.now() == NOW + error


@pytest.mark.parametrize("times", [(NOW + 1, NOW + 2), (NOW + 100, NOW + 200), (NOW - 99, NOW - 9)])
async def test_an_agreement_or_a_contradiction_replaces_an_earlier_result(autojump_clock, times):
    clock = Clock(lambda: NOW)
    compare(clock, [NOW] * 3, 3)
    compare(clock, times, 3)
    assert clock.bounds() == times
