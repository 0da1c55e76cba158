"""The blocking API: `Client`, and the `Watch`, `Lease`, `Session` and `Lock` that it returns."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from typing import Self

from raftd.client import calls, deleting, lock_keys
from raftd.client.blocking import BlockingNetwork, run
from raftd.client.history import HistoryPager
from raftd.client.leases import AsyncLease, AsyncSession
from raftd.client.locks import AsyncLock
from raftd.client.paging import Keys
from raftd.client.pool import Pool
from raftd.client.position import Position
from raftd.client.values import (
    Change,
    Compare,
    Deleted,
    Event,
    Item,
    LeaseOf,
    Operation,
    Outcome,
    Text,
    Txn,
    Written,
)
from raftd.client.watching import AsyncWatch


class Client:
    """Blocking client for the key-value store, connected to a node on this host.

    The client finds the node as raftctl does. It uses the first of these that is set: the path
    `socket`, the name `node`, and the environment variable RAFTD_SOCKET. Otherwise, it uses the
    only node on this host. It connects on the first call.

    `timeout` is the default time limit for each call, in seconds. A method's own `timeout`
    overrides it. Threads can share a client, and a child process can use it after a fork, because
    each call uses its own connection.

    A failed call raises a subclass of CallFailed. After OutcomeUnknown, a write may have been
    applied, or may still be applied later. After any other subclass, nothing was changed.
    """

    def __init__(
        self,
        socket: str | os.PathLike[str] | None = None,
        *,
        node: str | None = None,
        timeout: float = 5.0,
    ) -> None:
        self._pool = Pool(BlockingNetwork(), socket, node, timeout)

    def put(
        self,
        key: Text,
        value: Text,
        *,
        lease: LeaseOf | None = None,
        timeout: float | None = None,
    ) -> Written:
        """Set `key` to `value`.

        `lease` is a Lease, a Session or a lease ID. The key is deleted when that lease expires or
        is revoked.
        """
        return run(self._pool.do(calls.put(key, value, lease), timeout))

    def get(
        self,
        key: Text,
        *,
        revision: int | None = None,
        stale: bool = False,
        timeout: float | None = None,
    ) -> Item | None:
        """Return the Item for `key`, or None if the key does not exist.

        With `revision`, read the key as it was at that revision. Reads are linearizable by default.
        With `stale`, read this node's local copy, which needs no quorum but can be out of date.
        """
        return run(self._pool.do(calls.get(key, revision, stale=stale), timeout))

    def delete(
        self, key: Text, *, prefix: bool = False, force: bool = False, timeout: float | None = None
    ) -> Deleted:
        """Delete `key`, or with `prefix`, all keys that begin with it. A missing key is no error.

        Up to 10,000 keys are deleted atomically. A larger number is deleted in batches, and
        `timeout` applies to each batch. If a batch after the first fails, this raises
        OutcomeUnknown.

        If a lock is in use, and the deletion would remove the key of its holder or of a waiter,
        this raises Refused with the code "lock-in-use". `force` deletes such keys too.
        """
        delete = deleting.force if force else deleting.delete
        return run(delete(self._pool, key, prefix, timeout))

    def range(
        self,
        prefix: Text = "",
        *,
        limit: int | None = None,
        revision: int | None = None,
        stale: bool = False,
        timeout: float | None = None,
    ) -> Iterator[Item]:
        """Yield an Item for each key that begins with `prefix`, in byte order, up to `limit` items.

        The keys are read in pages, all at the same revision. `timeout` applies to each page. For
        `revision` and `stale`, see `get`.
        """
        keys = Keys(prefix, limit=limit, revision=revision, stale=stale)
        while (call := keys.next_call()) is not None:
            yield from keys.take(run(self._pool.do(call, timeout)))

    def history(
        self,
        key: Text,
        *,
        prefix: bool = False,
        before: int | None = None,
        limit: int | None = None,
        timeout: float | None = None,
    ) -> Iterator[Event]:
        """Yield an Event for each past change of `key`, newest first, up to `limit` events.

        With `prefix`, include all keys that begin with `key`. With `before`, include only changes
        before that revision.
        """
        pager = HistoryPager(key, prefix=prefix, before=before, limit=limit)
        while (call := pager.next_call()) is not None:
            yield from pager.take(run(self._pool.do(call, timeout)))

    def txn(
        self,
        compare: Sequence[Compare],
        then: Sequence[Operation] = (),
        otherwise: Sequence[Operation] = (),
        *,
        force: bool = False,
        timeout: float | None = None,
    ) -> Outcome:
        """Run an atomic transaction: `then` if all comparisons are true, or else `otherwise`.

        No other write can happen between the comparisons and the operations. The returned Outcome
        is true if all comparisons were true. As for `delete`, a deletion in either branch must not
        break a lock unless you set `force`.
        """
        if not force:
            run(lock_keys.check(self._pool, (*then, *otherwise), timeout))
        return run(self._pool.do(calls.txn(Txn(compare, then, otherwise)), timeout))

    def watch(
        self,
        key: Text,
        *,
        prefix: bool = False,
        after: int | None = None,
        current: bool = False,
        timeout: float | None = None,
    ) -> Watch:
        """Return an iterator over the changes of `key`, or with `prefix`, of all keys under it.

        By default, the watch delivers the changes made after its `with` block is entered. With
        `after`, it delivers the changes after that revision. With `current`, the first Change is a
        resync, which contains all matching keys that exist.

        With `timeout`, the iterator raises TimedOut if no change arrives for that many seconds. You
        can continue iterating afterward. Without `timeout`, it waits indefinitely.
        """
        position = Position(key, prefix=prefix, after=after, current=current)
        return Watch(AsyncWatch(self._pool, position, timeout))

    def lease(self, ttl: float, *, timeout: float | None = None) -> Lease:
        """Create a lease that expires after `ttl` seconds, unless you call its `keep_alive`.

        A `ttl` below the cluster's minimum is raised to that minimum.
        """
        return Lease(AsyncLease(self._pool, run(self._pool.do(calls.grant(ttl), timeout))))

    def session(
        self,
        *,
        ttl: float | None = None,
        reserve: float | None = None,
        timeout: float | None = None,
    ) -> Session:
        """Open a session: a lease that the daemon renews for as long as this program runs.

        `ttl` is how long the session survives a failure of this host: 1 to 60 seconds, 15 by
        default.

        `reserve` is the time that the program needs to stop its work. `Session.check` and
        `Session.wait` raise SessionLost that many seconds before the session expires. The default
        is 1 second, and proportionally less for a `ttl` below 15. Without `ttl`, the maximum is 10
        seconds. With `ttl`, it is at most two thirds of `ttl`, and this method raises Invalid if
        `reserve` leaves too little time for a renewal.
        """
        return Session(run(AsyncSession.open(self._pool, reserve, timeout, ttl=ttl)))

    def lock(
        self,
        name: Text,
        *,
        holders: int = 1,
        wait: float | None = None,
        ttl: float | None = None,
        reserve: float | None = None,
        timeout: float | None = None,
    ) -> Lock:
        """Wait for the cluster-wide lock `name`, and return it once it is acquired.

        By default, one program at a time can hold the lock. `holders` allows that many concurrent
        holders; all programs must pass the same number.

        Raises TimedOut if the lock is not acquired within `wait` seconds. With `wait=0`, that
        happens if the lock is not free now. Without `wait`, this method waits indefinitely, even
        during an outage. For the other arguments, see `session`.
        """
        return Lock(run(AsyncLock.take(self._pool, name, holders, wait, reserve, timeout, ttl)))

    def close(self) -> None:
        """Close idle connections. Watches and sessions stay open, and the next call reconnects."""
        run(self._pool.aclose())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Watch:
    """An endless iterator over changes, which delivers each revision once and in order.

    After an outage of any length, the watch resumes after the last change that it delivered. If the
    history that it needs has been trimmed in the meantime, the next Change is a resync. The same
    happens if the cluster or its files were restored, or if the node was set up again. The revision
    of that resync can be lower than earlier ones. The watch uses its own connection, which is
    closed when the `with` block exits.
    """

    def __init__(self, watch: AsyncWatch) -> None:
        self._watch = watch

    def __next__(self) -> Change:
        try:
            return run(anext(self._watch))
        except StopAsyncIteration:
            raise StopIteration from None

    def __iter__(self) -> Self:
        return self

    def close(self) -> None:
        """End the watch. An iteration in another thread stops within a second."""
        run(self._watch.aclose())

    def __enter__(self) -> Self:
        run(self._watch.__aenter__())
        return self

    def __exit__(self, *_: object) -> None:
        run(self._watch.__aexit__())


class Lease:
    """A lease that the program renews itself, with `keep_alive`. `Client.lease` creates it.

    The keys that were put with the lease are deleted when it expires or is revoked. It expires soon
    after `until`, and never before. Exiting a `with` block revokes the lease.
    """

    def __init__(self, lease: AsyncLease) -> None:
        self._lease = lease

    @property
    def id(self) -> int:
        return self._lease.id

    @property
    def ttl(self) -> float:
        """The lease's lifetime after each `keep_alive`, in seconds."""
        return self._lease.ttl

    @property
    def until(self) -> float:
        """The earliest time at which the lease can expire, in seconds on time.CLOCK_BOOTTIME."""
        return self._lease.until

    @property
    def remaining(self) -> float:
        """The seconds left before `until`."""
        return self._lease.remaining

    def keep_alive(self, *, timeout: float | None = None) -> None:
        """Renew the lease for another `ttl`. Raises LeaseLost if it has expired or was revoked."""
        run(self._lease.keep_alive(timeout=timeout))

    def revoke(self, *, timeout: float | None = None) -> bool:
        """Revoke the lease and delete its keys. Return False if the lease no longer existed."""
        return run(self._lease.revoke(timeout=timeout))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        run(self._lease.__aexit__())


class Session:
    """A lease that the daemon renews while this program runs. `Client.session` creates it.

    The keys that were put with the session are deleted when its `with` block exits, or when the
    program exits for any reason.

    Call `check` before each step that relies on the session, and use `wait` instead of time.sleep.
    Call one of the two every few seconds, because they resume the session after a daemon restart.
    """

    def __init__(self, session: AsyncSession) -> None:
        self._session = session

    @property
    def id(self) -> int:
        return self._session.id

    @property
    def until(self) -> float:
        """The earliest time at which the session can expire, in seconds on time.CLOCK_BOOTTIME."""
        return self._session.until

    @property
    def remaining(self) -> float:
        """The seconds left before `until`: usually 10 to 15 with the default TTL."""
        return self._session.remaining

    def check(self) -> None:
        """Raise SessionLost if the program must stop relying on the session."""
        run(self._session.check())

    def wait(self, seconds: float) -> None:
        """Sleep for `seconds`. Raise SessionLost as soon as the session cannot be relied on."""
        run(self._session.wait(seconds))

    def close(self) -> None:
        """End the session, which revokes its lease and deletes its keys."""
        run(self._session.aclose())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Lock(Session):
    """A session that holds a lock. `Client.lock` creates it.

    The program holds the lock until the `with` block exits. If `check` or `wait` raises SessionLost
    before that, the program must stop its work, because another program may acquire the lock.
    """

    def __init__(self, lock: AsyncLock) -> None:
        super().__init__(lock)
        self._lock = lock

    @property
    def token(self) -> int:
        """The fencing token. If the lock allows one holder, it exceeds all earlier holders' tokens.

        Pass it to any resource that can reject an outdated token. In a transaction, use
        Compare(name, held=token).
        """
        return self._lock.token
