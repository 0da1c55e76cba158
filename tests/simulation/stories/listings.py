"""Stories about large results, which are listed first and read in pages later."""

from raftd.api.kv.intervals import Intervals
from raftd.api.kv.store import Store
from raftd.api.kv.watches import Watches
from raftd.errors import Trimmed
from raftd.state_machine.kv import selecting
from raftd.state_machine.kv.commands import Put, Select, Trim
from tests.simulation.scenarios.remote import CALLER, RIGHT
from tests.simulation.simulator.patches import Patches
from tests.simulation.simulator.stage import TIMEOUT
from tests.simulation.simulator.violation import Violation
from tests.simulation.stories.store import ROOT, _propose, _writable_nodes

KEYS = [b"l/%d" % n for n in range(3)]


async def keys_change_during_a_large_read(stage):
    """The pages have the old values until these are trimmed. Then the read fails."""
    leader, follower, _ = await _writable_nodes(stage)
    intervals = Intervals(follower.node, Store(follower.node), Watches(follower.node))
    options = {"caller": CALLER, "timeout": TIMEOUT}

    async def select():
        return await intervals.select(Select(b"l/", b"l0"), stale=False, **options)

    async def values():
        try:
            page = await intervals.read_listed(found, slice(None), **options)
        except Trimmed:
            return None
        return [item.value for item in page.items]

    for key in KEYS:
        await _propose(follower, Put(key, b"old"), ROOT)
    with Patches() as patches:
        patches.set(selecting, "PLAIN_BYTES", 0)
        found = await follower.order(select)
    await _propose(leader, Put(KEYS[1], b"new"), ROOT)
    revision = (await follower.order(select)).revision
    if (read := await follower.order(values)) != [b"old"] * len(KEYS):
        raise Violation(RIGHT, f"after a put, a listing gives {read}")
    await _propose(leader, Trim(revision), ROOT)
    await follower.order(select)
    if (read := await follower.order(values)) is not None:
        raise Violation(RIGHT, f"after trimming, a listing gives {read}")


ALL = {"keys-change-during-a-large-read": keys_change_during_a_large_read}
