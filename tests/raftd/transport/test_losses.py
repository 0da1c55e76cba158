"""Lost large messages are named only while small ones pass and no entries do."""

import trio

from raftd.transport.troubles import LossDetector, loses_large


async def test_only_repeated_losses_between_responses_count(autojump_clock):
    losses = LossDetector()
    for _ in range(5):  # a dead peer
        losses.lost(5000)
    losses.answered(100, bulk=False)
    assert losses.trouble is None
    for end in ("entries arrive", "nothing is sent"):
        for _ in range(2):
            losses.lost(3000)
            losses.answered(100, bulk=False)
        assert loses_large(losses.trouble)
        assert "3000 bytes" in losses.trouble
        if end == "entries arrive":
            losses.answered(200, bulk=True)
        else:
            await trio.sleep(301)
        assert losses.trouble is None
