"""Every call of the Api has a caller, and the guards keep others from administrators' locks."""

import inspect
import re
from pathlib import Path

import pytest

from raftd import errors
from raftd.api.api import Api
from raftd.api.base.access import Caller
from raftd.errors import Code
from raftd.raft.changes import RemoveMember
from raftd.state_machine.kv.commands import (
    Compare,
    Delete,
    DeletePrefix,
    Get,
    LeaseGrant,
    OnBehalf,
    Put,
    Range,
    Trim,
    Txn,
    encode,
)
from raftd.state_machine.kv.locks import key_of
from raftd.varlink.handlers import Handlers
from tests.raftd.api.callers import MEMBER, REMOTE, ROOT, code_of, serving, take
from tests.raftd.varlink.fake_node import FakeNode
from tests.support.paths import REPOSITORY


def test_protocols_make_no_call_without_a_caller():
    handlers = Path(inspect.getfile(Handlers)).parent
    source = "".join(path.read_text() for path in handlers.glob("*.py"))
    used = 0
    for name, part in vars(Api(FakeNode(), reload=bool)).items():
        for method in re.findall(rf"self\._{name}\.(\w+)\(", source):
            caller = inspect.signature(getattr(part, method)).parameters["caller"]
            assert caller.default is inspect.Parameter.empty
            used += 1
    assert used > 25


async def test_a_remote_client_cannot_access_reserved_keys_or_administrative_calls(
    autojump_clock, tmp_path
):
    caller, key = REMOTE["caller"], b"raftd/x"
    async with serving(tmp_path) as (api, _):
        store, cluster = api.store, api.cluster
        for call in (
            lambda: store.get(key, **REMOTE),
            lambda: store.get(key, revision=1, **REMOTE),
            lambda: store.range(b"r", **REMOTE),
            lambda: store.history(b"", prefix=True, **REMOTE),
            lambda: store.put(key, b"", **REMOTE),
            lambda: store.txn(Txn((Compare(key, "value", "<", b"m"),), ()), **REMOTE),
            lambda: store.txn(Txn((Compare(b"raftd", "held", "=", 0),), ()), **REMOTE),
            lambda: store.txn(Txn((), (), (Txn((), (Range(b""),)),)), **REMOTE),
            lambda: store.change(Trim(1), **REMOTE),
            lambda: store.change(OnBehalf(Delete(key), 4242), **MEMBER),
            lambda: api.watches.watch(b"", prefix=True, caller=caller),
            lambda: api.leases.list(stale=True, **REMOTE),
            lambda: api.locks.list(None, stale=True, **REMOTE),
            lambda: api.members.change(RemoveMember("n2"), dry_run=True, force=False, **REMOTE),
            lambda: cluster.log_info(caller=caller),
            lambda: cluster.log_entry(1, caller=caller),
            lambda: cluster.log_entries(1, 1, caller=caller),
            lambda: cluster.log_follower(1, 1, caller=caller),
            lambda: cluster.snapshots(caller=caller),
            lambda: cluster.state(None, caller=caller),
            lambda: cluster.take_snapshot(**REMOTE),
        ):
            with pytest.raises(errors.NotPermitted):
                await call()
        assert (await cluster.status(**REMOTE)).leader


async def test_a_remote_clients_name_is_stored(autojump_clock, tmp_path):
    other = REMOTE | {"caller": Caller.remote("other")}
    async with serving(tmp_path) as (api, node):
        lease, key = await take(api, REMOTE)
        (event,) = (await api.store.history(key, **ROOT)).events
        (found,) = await api.leases.list(stale=False, **ROOT)
        (claim,) = await api.locks.list(None, stale=False, **ROOT)
        assert {(each.client, each.node) for each in (event, found, claim)} == {("patroni", "n1")}
        assert (await node.log_entry(lease))[0].what.endswith("(client patroni)")
        local, _ = await take(api, MEMBER)
        assert await code_of(api.leases.revoke(local, **other)) == Code.NOT_OWNER
        assert await code_of(api.leases.close(local, "x", **other)) == Code.NOT_OWNER
        assert await api.leases.revoke(lease, **other)


async def test_an_unprivileged_user_cannot_change_roots_lock(autojump_clock, tmp_path):
    async with serving(tmp_path) as (api, _):
        store = api.store
        own = (await api.leases.grant(60_000, **MEMBER)).id
        await store.put(key_of(b"backup", own), b"older than root's key", **MEMBER)
        lease, key = await take(api, ROOT)
        ahead = Put(key_of(b"backup", own), b"", own)
        for each in Put(key, b""), Delete(key), Put(b"x", b"", lease), ahead, DeletePrefix(b"b"):
            txn = Txn((), (Put(b"undone", b""), Txn((), (each,))))
            assert await code_of(store.txn(txn, **MEMBER)) == Code.NOT_PERMITTED
            if not isinstance(each, DeletePrefix):
                assert await code_of(store.change(each, **MEMBER)) == Code.NOT_PERMITTED
        assert await code_of(api.leases.close(lease, "x", **MEMBER)) == Code.NOT_PERMITTED
        assert await store.get(b"undone", **MEMBER) is None
        assert (await store.get(key, **MEMBER)).version == 1
        await store.put(b"alive/1", b"not for a lock", lease, **ROOT)
        assert (await store.delete(b"alive/1", **MEMBER)).existed
        assert (await store.delete((await take(api, REMOTE))[1], **MEMBER)).existed
        assert (await store.delete(key, **ROOT)).existed


async def test_roots_lock_is_protected_even_before_it_is_applied(autojump_clock, tmp_path):
    async with serving(tmp_path) as (api, _):
        key = key_of(b"backup", 999)
        api.store.change(LeaseGrant(60_000, 999), **ROOT)
        api.store.put(key, b"", 999, **ROOT)
        calls = api.store.delete(key, **MEMBER), api.store.put(b"x", b"", 999, **MEMBER)
        assert [await code_of(call) for call in calls] == [Code.NOT_PERMITTED] * 2
        before = (await api.store.put(b"a", b"", **ROOT)).revision
        assert not await api.leases.close(1000, "it may be root's soon", **MEMBER)
        assert (await api.store.put(b"a", b"", **ROOT)).revision == before + 1


async def test_a_lock_of_the_daemons_user_is_protected_whatever_its_uid_on_this_host(
    autojump_clock, tmp_path
):
    """On the lock's host, the daemon has the uid that an unprivileged user has on this host."""
    async with serving(tmp_path) as (api, node):
        key = key_of(b"backup", 999)
        for command in LeaseGrant(60_000, 999), Put(key, b"", 999):
            await node.propose(encode(OnBehalf(command, 4242)), uid=4242, timeout=5)
        assert await code_of(api.store.delete(key, **MEMBER)) == Code.NOT_PERMITTED
        assert await code_of(api.leases.close(999, "x", **MEMBER)) == Code.NOT_PERMITTED
        assert await code_of(api.leases.revoke(999, **MEMBER)) == Code.NOT_OWNER


async def test_refusals_have_codes(autojump_clock, tmp_path):
    async with serving(tmp_path) as (api, _):
        store = api.store
        lease, key = await take(api, ROOT)
        await api.leases.close(lease, "x", **ROOT)
        await store.put(b"large", bytes(600_000), **ROOT)
        assert await code_of(store.put(key, b"", lease, **ROOT)) == "lease-closed"
        assert await code_of(store.put(key, b"", 999, **ROOT)) == "no-such-lease"
        assert await code_of(store.change(LeaseGrant(1, lease), **ROOT)) == "lease-exists"
        assert await code_of(store.get(key, revision=2**47, **ROOT)) == "future-revision"
        assert await code_of(store.txn(Txn((), (Get(b"large"),) * 2), **ROOT)) == "reads-too-much"


def test_the_manual_has_every_code():
    text = (REPOSITORY / "docs/reference/api.md").read_text()
    assert [code for code in Code if f"| `{code}` |" not in text] == []
