"""Which commands the guards refuse, for each kind of caller and each owner of a lease."""

from contextlib import closing

import pytest

from raftd.errors import Code
from raftd.state_machine import features
from raftd.state_machine.kv import commands as kv
from raftd.state_machine.kv import guards
from raftd.state_machine.kv.writers import IMPORTED, NO_USER, ROOT
from raftd.state_machine.sqlite import SqliteState
from raftd.state_machine.state_machine import Committed

DAEMON, USER = 998, 1000
LEASE, KEY = 10, b"lock/a"
CHANGES_OF_THE_LOCK = (
    kv.Put(b"other", b"", LEASE),
    kv.Put(KEY, b""),
    kv.Delete(KEY),
    kv.LeaseClose(LEASE, "reason"),
    kv.LeaseRevoke((99, LEASE)),
    kv.Txn((), (kv.Delete(KEY),)),
    kv.Txn((), (kv.DeletePrefix(b"lock/"),)),
    kv.Txn((kv.Compare(KEY, "version", "=", 9),), (), (kv.DeletePrefix(b"lock/", 2),)),
    kv.Transaction((), (kv.Remove(KEY),)),
    kv.Transaction((), (kv.Remove(b"lock/", b"lock0"),)),
    kv.Transaction((kv.Condition(KEY, b"", "version", "=", 1),), (kv.Assign(KEY, b""),)),
)


@pytest.fixture
def store(tmp_path):
    with closing(SqliteState(tmp_path, durable=False)) as state:
        yield state


def refusal(store, uid, command, level=features.SUPPORTED):
    """Apply the command, and return the code of its refusal, or None."""
    entry = Committed(store.last_applied + 1, 1, 0, kv.encode(command), uid, "n1", level)
    result = kv.decode_result(store.apply([entry])[0])
    assert isinstance(result, kv.Changed | kv.Decided | kv.Declined)
    return getattr(result, "code", None)


def take_lock(store, uid):
    """Take the lock again, on a host on which the daemon's user is 997."""
    refusal(store, ROOT, kv.LeaseRevoke((LEASE,)))
    refusal(store, ROOT, kv.Delete(KEY))
    for command in (kv.LeaseGrant(60_000, LEASE), kv.Put(b"lock/", b""), kv.Put(KEY, b"", LEASE)):
        assert refusal(store, uid, kv.OnBehalf(command, 997)) is None


@pytest.mark.parametrize(
    ("owner", "caller", "code"),
    [
        (ROOT, USER, Code.NOT_PERMITTED),
        (997, USER, Code.NOT_PERMITTED),
        (ROOT, DAEMON, None),
        (997, ROOT, None),
        (USER + 1, USER, None),
    ],
)
def test_only_administrators_change_the_locks_of_administrators(store, owner, caller, code):
    for command in CHANGES_OF_THE_LOCK:
        take_lock(store, owner)
        assert refusal(store, caller, kv.OnBehalf(command, DAEMON)) == code, command


def test_a_user_may_change_the_keys_around_a_lock_of_root(store):
    take_lock(store, ROOT)
    for command in (
        kv.Txn((), (kv.DeletePrefix(b"lock/", 1),)),
        kv.Put(b"lock/b", b""),
        kv.Transaction((), (kv.Remove(b"lock/9"),)),
        kv.Transaction((), (kv.Remove(b"lock/", KEY),)),
    ):
        assert refusal(store, USER, kv.OnBehalf(command, DAEMON)) is None, command


def test_a_command_skips_the_guards_only_if_they_cannot_refuse_it():
    concerned = [*CHANGES_OF_THE_LOCK[:3], *CHANGES_OF_THE_LOCK[5:8]]
    assert all(map(guards.concern, concerned))
    plain = kv.Put(b"lock/name", b""), kv.Delete(b"lock/0a"), kv.Get(KEY)
    assert not any(map(guards.concern, (*plain, kv.Txn((), plain, plain))))


@pytest.mark.parametrize(
    ("owner", "limits", "code"),
    [
        ("app", (b"lock/",), None),
        (IMPORTED, (b"lock/",), None),
        ("other", None, None),
        ("other", (b"lock/",), Code.NOT_PERMITTED),
    ],
)
def test_a_limited_client_uses_only_its_own_and_imported_leases(store, owner, limits, code):
    refusal(store, NO_USER, kv.OnBehalfOfClient(kv.LeaseGrant(60_000, LEASE), DAEMON, owner))
    for command in (kv.Put(KEY, b"", LEASE), *CHANGES_OF_THE_LOCK[3:5]):
        assert refusal(store, NO_USER, kv.OnBehalfOfClient(command, DAEMON, "app", limits)) == code


def test_a_clients_command_needs_the_entry_that_admitted_it_from_level_4_on(store):
    put, key = kv.Put(b"key", b""), guards.entry_key("app")
    unchecked = kv.OnBehalf(put, DAEMON, "app")
    assert refusal(store, NO_USER, unchecked, features.RELEASE_0_3) is None
    assert refusal(store, NO_USER, unchecked) == Code.NOT_UPGRADED
    refusal(store, ROOT, kv.Put(key, b"rights"))
    checked = kv.OnBehalfOfClient(put, DAEMON, "app", entry_revision=store.last_applied)
    assert refusal(store, NO_USER, checked) is None
    for change in (kv.Put(key, b"other rights"), kv.Delete(key)):
        refusal(store, ROOT, change)
        assert refusal(store, NO_USER, checked) == Code.UNAVAILABLE


def test_one_step_is_enough_for_a_transaction_to_concern_the_guards():
    harmless = kv.Put(b"plain", b"")
    assert not guards.concern(kv.Txn((), (harmless,), (kv.Delete(b"plain"),)))
    for step in (kv.Put(KEY, b""), kv.Put(b"plain", b"", LEASE), kv.Delete(KEY)):
        assert guards.concern(kv.Txn((), (harmless, step), (harmless,)))
        assert guards.concern(kv.Txn((), (harmless,), (step, harmless)))
