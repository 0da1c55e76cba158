"""`serving` yields the Api of a real node, and ROOT, MEMBER and REMOTE are its kinds of callers."""

from contextlib import asynccontextmanager

import pytest

from raftd import errors
from raftd.api.api import Api
from raftd.api.base.access import Caller
from raftd.state_machine import features
from raftd.state_machine.kv.locks import key_of
from tests.raftd.node.cluster import running, until

ROOT = {"caller": Caller(0), "timeout": 5}
MEMBER = {"caller": Caller(4242), "timeout": 5}
REMOTE = {"caller": Caller.remote("patroni"), "timeout": 5}


@asynccontextmanager
async def serving(directory):
    """Yield the Api of a node, and the node."""
    async with running(directory) as cluster:
        node = cluster["n1"].node
        await until(lambda: node.feature_level >= features.SUPPORTED)
        yield Api(node, reload=bool), node


async def take(api, who, lock=b"backup"):
    lease = (await api.leases.grant(60_000, **who)).id
    await api.store.put(key_of(lock, lease), b"", lease, **who)
    return lease, key_of(lock, lease)


async def code_of(call):
    with pytest.raises(errors.CallFailed) as raised:
        await call
    return raised.value.code
