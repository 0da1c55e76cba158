"""A node's write to a login token or a client entry does not undo a concurrent change."""

import msgspec
import pytest
import trio

from raftd.api.auth.client_list import Client
from raftd.api.auth.clients import Clients
from raftd.api.auth.logins import LIFETIME, TOKENS, Login, Logins
from raftd.api.kv.endpoints import Endpoints
from raftd.api.kv.store import Store
from raftd.errors import Refused
from raftd.state_machine import features
from raftd.state_machine.kv.guards import entry_key
from tests.raftd.api.callers import ROOT
from tests.raftd.node.cluster import running, until


class OvertakenStore(Store):
    """A store in which another party writes `value` to `key` just before each transaction.

    If `value` is None, the other party deletes the key."""

    def __init__(self, node, key, value):
        super().__init__(node)
        self._key = key
        self._value = value

    async def txn(self, txn, **options):
        if self._value is None:
            await self.delete(self._key, **ROOT)
        else:
            await self.put(self._key, self._value, **ROOT)
        return await super().txn(txn, **options)


@pytest.fixture
async def host(tmp_path):
    async with running(tmp_path, 1) as cluster:
        leader = await cluster.leader()
        await until(lambda: leader.node.feature_level >= features.BASELINE)
        yield leader


def token_record(host, seconds_left):
    now = int(host.node.core.wall_clock())
    return msgspec.json.encode(Login("app", "stamp", now + seconds_left))


async def stored_value(host, key):
    item = await Store(host.node).get(key, **ROOT)
    return item.value if item else None


@pytest.mark.parametrize("state", ["kept", "deleted"])
async def test_a_renewal_extends_a_token_only_if_it_still_exists(host, state):
    store = Store(host.node)
    logins = Logins(host.node, store)
    token = (await logins.issue("app", Client(), timeout=5)).encode()
    host.clock_error += LIFETIME / 2 + 10
    login = await logins.find(token, stale=False, timeout=5)
    if state == "deleted":
        (item,) = (await store.range(TOKENS, **ROOT)).items
        await store.delete(item.key, **ROOT)

    logins.use(token, login)
    await trio.sleep(1)

    renewed = await logins.find(token, stale=False, timeout=5)
    assert logins.remembered(token) == renewed
    if state == "deleted":
        assert renewed is None
    else:
        assert renewed.expires > login.expires + LIFETIME / 2


async def test_a_sweep_does_not_delete_a_token_that_was_just_renewed(host):
    renewed_key = TOKENS + b"renewed"
    unused_key = TOKENS + b"unused"
    renewal = token_record(host, LIFETIME)
    store = OvertakenStore(host.node, renewed_key, renewal)
    for key in (renewed_key, unused_key):
        await store.put(key, token_record(host, -10), **ROOT)

    await Logins(host.node, store).sweep()

    assert await stored_value(host, renewed_key) == renewal
    assert await stored_value(host, unused_key) is None


async def test_a_sweep_does_not_recreate_a_deleted_token_when_it_shortens_lifetimes(host):
    deleted_key = TOKENS + b"deleted"
    kept_key = TOKENS + b"kept"
    too_long = token_record(host, 10 * LIFETIME)
    store = OvertakenStore(host.node, deleted_key, None)
    for key in (deleted_key, kept_key):
        await store.put(key, too_long, **ROOT)

    await Logins(host.node, store).sweep()

    assert await stored_value(host, deleted_key) is None
    assert await stored_value(host, kept_key) not in {None, too_long}


@pytest.mark.parametrize("concurrently", ["added", "changed", "removed"])
async def test_adding_a_client_does_not_undo_a_concurrent_change(host, concurrently):
    """The new entry inherits the credentials that were read, so it could restore revoked ones."""
    key = entry_key("app")
    other_entry = None if concurrently == "removed" else Client(read=(b"/other/",)).encode()
    store = OvertakenStore(host.node, key, other_entry)
    if concurrently != "added":
        await store.put(key, Client(read=(b"/old/",)).encode(), **ROOT)
    clients = Clients(host.node, store, Endpoints(host.node, store))

    with pytest.raises(Refused, match="modified concurrently"):
        await clients.add("app", Client(write=(b"/app/",)), **ROOT)

    assert await stored_value(host, key) == other_entry
