"""Stories about the store: guards, chosen ids of leases, and watchers."""

from contextlib import suppress

import trio

from raftd.api.base.access import Caller
from raftd.api.kv.intervals import Intervals
from raftd.api.kv.store import Store
from raftd.api.kv.watches import PROGRESS_INTERVAL, Watches
from raftd.errors import Busy, NotPermitted, Refused
from raftd.state_machine import features
from raftd.state_machine.kv.commands import (
    MAX_CHANGES,
    MAX_OPERATIONS,
    Delete,
    DeletePrefix,
    LeaseGrant,
    LeaseRevoke,
    Put,
    Remove,
    Transaction,
    Txn,
)
from raftd.state_machine.kv.locks import key_of
from tests.simulation.scenarios.remote import CALLER, COMPLETE
from tests.simulation.simulator.stage import ORDINARY_LEASES, PLANS, TIMEOUT
from tests.simulation.simulator.violation import Violation

ROOT, USER = Caller(0), Caller(54_321)


async def _writable_nodes(stage):
    nodes = await stage.nodes()
    await stage.until(lambda: all(n.node.feature_level >= features.BASELINE for n in nodes))
    return nodes


def _propose(process, command, caller):
    return process.ask(lambda: Store(process.node).propose(command, caller=caller, timeout=TIMEOUT))


async def others_reach_for_roots_lock(stage):
    """Each command is on its way before the lock's key exists."""
    leader, follower, _ = await _writable_nodes(stage)
    key = key_of(b"lock", 999)
    for command, caller in (
        (Delete(key), USER),
        (Txn((), (DeletePrefix(b"lock/"),)), USER),
        (Put(key, b""), CALLER),
        (Transaction((), (Remove(b"\0", b"\0"),)), CALLER),
        (LeaseRevoke((999,)), CALLER),
    ):
        await _propose(leader, LeaseGrant(60_000, 999), ROOT)
        _propose(leader, Put(key, b"root", 999), ROOT)
        await _propose(follower, command, caller)
        item = await leader.order(_get, leader, key)
        if item is None or item.value != b"root":
            raise Violation("guards hold", f"after {command}, root's key is {item}")
        await _propose(leader, LeaseRevoke((999,)), ROOT)


async def a_folder_is_deleted(stage):
    """It has one key more than the released command deletes. First that is root's lock."""
    leader, follower, _ = await _writable_nodes(stage)
    for first in range(0, MAX_CHANGES, MAX_OPERATIONS):
        puts = tuple(Put(b"f/%d" % (first + n), b"") for n in range(MAX_OPERATIONS))
        await _propose(leader, Txn((), puts), ROOT)
    last, folder = key_of(b"f/lock", 999), Transaction((), (Remove(b"f/", b"f0"),))

    async def delete(process):
        store = Store(process.node)
        intervals = Intervals(process.node, store, Watches(process.node))
        with suppress(NotPermitted, Refused):
            await intervals.transact(folder, caller=CALLER, timeout=TIMEOUT)

    await _propose(leader, LeaseGrant(60_000, 999), ROOT)
    await _propose(leader, Put(last, b"root", 999), ROOT)
    await follower.order(delete, follower)
    if await leader.order(_get, leader, last) is None:
        raise Violation("guards hold", "a large deletion has removed root's lock")
    await _propose(leader, Put(last, b""), ROOT)
    await _propose(follower, folder, CALLER)
    if await leader.order(_get, leader, last) is None:
        raise Violation("released commands keep their results", "one has deleted too many keys")
    await follower.order(delete, follower)
    if await leader.order(_get, leader, last) is not None:
        raise Violation("a folder is deleted whole", "its last key is left")


async def _get(process, key):
    return await Store(process.node).get(key, caller=ROOT, timeout=TIMEOUT)


async def id_of_an_ended_session(stage):
    """A remote client chooses it, before the session's node is back."""
    leader, follower, _ = await _writable_nodes(stage)
    session = await stage.session(follower)
    stage.cut_off(follower)
    await stage.ended(session.id)
    await _propose(leader, LeaseGrant(60_000, session.id), CALLER)
    stage.heal()
    await trio.sleep(10)


async def id_of_an_ended_earlier_session(stage):
    """The same with an ordinary lease, which the leader renews."""
    await id_of_an_ended_session(stage)


PLANS[id_of_an_ended_earlier_session] = ORDINARY_LEASES


class _HeldUp(Watches):
    """Its reads return at the virtual `time`. If it `fails`, they are refused until then."""

    time, fails = 0.0, False

    async def read(self, query, *reader):
        if self.fails and trio.lowlevel.current_clock().now < self.time:
            raise Busy("the node has too much to do")
        found = await super().read(query, *reader)
        if hasattr(found, "events"):
            with trio.CancelScope(deadline=self.time):
                await trio.sleep_forever()
        return found

    async def _poll(self):
        try:
            await super()._poll()
        except Busy as error:
            raise Violation("no read ends a node", str(error)) from error


async def _watch_one_change(stage, fails):
    leader, *_ = await _writable_nodes(stage)
    watches = _HeldUp(leader.node)

    async def watch():
        with trio.move_on_after(PROGRESS_INTERVAL) as same:  # noqa: ASYNC100
            watches.time, watches.fails = same.deadline, fails
        with watches.watch(b"k", caller=ROOT) as watching, trio.move_on_after(20) as wait:
            while not (await watching.next()).events:
                pass
        return not wait.cancelled_caught

    watcher = leader.order(watch)
    await trio.sleep(1)
    await _propose(leader, Put(b"k", b""), ROOT)
    if not await watcher:
        raise Violation(COMPLETE, "the watcher has not got the change")


async def change_at_the_end_of_a_wait(stage):
    """A change is passed on in the turn of the event loop in which a watcher's wait ends. Chance
    decides which task runs first."""
    for _ in range(12):
        await _watch_one_change(stage, fails=False)


async def changes_cannot_be_read(stage):
    """For some seconds."""
    await _watch_one_change(stage, fails=True)


ALL = {
    story.__name__.replace("_", "-"): story
    for story in (
        others_reach_for_roots_lock,
        a_folder_is_deleted,
        id_of_an_ended_session,
        id_of_an_ended_earlier_session,
        change_at_the_end_of_a_wait,
        changes_cannot_be_read,
    )
}
