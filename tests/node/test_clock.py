"""Whatever a minority's clocks show, the leader's times are those of some right clock."""

from random import Random

import trio

from raftd.node.clock import TOLERANCE, Clock

NOW = 1_800_000_000.0


async def test_a_minority_of_wrong_clocks_has_no_effect(autojump_clock):
    random = Random(0)
    for _ in range(2000):
        voters = random.choice((3, 4, 5, 7))
        quorum = voters // 2 + 1
        right = [NOW + random.uniform(0, 1) for _ in range(quorum)]
        wrong = [NOW + random.choice((-1, 1)) * 86_400 for _ in range(voters - quorum)]
        own, *others = random.sample(right + wrong, voters)
        answering = [own, *(time for time in others if random.random() < 0.8)]
        clock = Clock(lambda own=own: own)
        clock.compare([time - trio.current_time() for time in answering], quorum)
        assert (clock.reached() is None) == (len(answering) < quorum)
        assert (clock.reached() or 0) <= max(right)
        if own in right or set(right) <= set(answering):
            assert abs(clock.now() - NOW) <= TOLERANCE
