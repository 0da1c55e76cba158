"""A long queue for a lock follows deletions without another read, and with the same result."""

import random
from contextlib import AsyncExitStack

import pytest
import trio

from raftd.api.base.access import Caller
from raftd.api.leases import lock_queue
from raftd.api.leases.sessions import Place
from raftd.errors import LeaseLost
from raftd.state_machine.kv.commands import Delete, Put, Txn
from raftd.state_machine.kv.locks import key_of
from raftd.state_machine.kv.queries import Queue, decode_query
from tests.raftd.api.callers import ROOT, serving
from tests.raftd.node.cluster import until


@pytest.fixture(autouse=True)
def _three_claims_are_a_long_queue(monkeypatch):
    monkeypatch.setattr(lock_queue, "LONG_QUEUE", 3)


async def join(api, stack, holders=1):
    session = await stack.enter_async_context(api.leases.session(**ROOT))
    stack.enter_context(api.locks.queue(b"L", session, b"", caller=Caller(0), holders=holders))
    await until(lambda: session.place)
    return session


async def test_a_handover_does_not_read_a_long_queue(autojump_clock, tmp_path, monkeypatch):
    async with serving(tmp_path) as (api, node), AsyncExitStack() as stack:
        sessions = [await join(api, stack) for _ in range(6)]
        queries = []
        read = node.read

        def counted(query, **options):
            queries.append(decode_query(query))
            return read(query, **options)

        monkeypatch.setattr(node, "read", counted)
        for reads in 0, 0, 0, 0, 1:
            await api.leases.revoke(sessions.pop(0).id, **ROOT)
            await trio.sleep(0.1)
            assert [session.place.before for session in sessions] == list(range(len(sessions)))
            assert queries.count(Queue(b"L")) == reads


@pytest.mark.long
@pytest.mark.parametrize("holders", [1, 3])
async def test_the_places_match_the_store_after_any_change(autojump_clock, tmp_path, holders):
    dice = random.Random(holders)
    async with serving(tmp_path) as (api, _), AsyncExitStack() as stack:
        sessions = [await join(api, stack, holders) for _ in range(8)]
        for _ in range(12):
            leaving = dice.sample(sessions, dice.randint(1, 3))
            keys = [key_of(b"L", session.id) for session in leaving]
            changes = [Delete(key) for key in keys]
            # This key is no claim, although it ends with the ID of a lease in the queue.
            other_key = key_of(b"L/other", dice.choice(sessions).id)
            changes += dice.choice(([], [Put(other_key, b""), Delete(other_key)]))
            for write in [api.store.txn(Txn((), (change,)), **ROOT) for change in changes]:
                await write
            await trio.sleep(0.1)

            for session in leaving:
                sessions.remove(session)
                with pytest.raises(LeaseLost, match=lock_queue.KEY_DELETED):
                    await session.next()
            claims = await api.locks.list(b"L", stale=False, **ROOT)
            expected = {claim.lease: Place(claim.before, claim.token) for claim in claims}
            assert {session.id: session.place for session in sessions} == expected
            sessions += [await join(api, stack, holders) for _ in leaving]
