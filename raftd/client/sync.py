"""`Client`: reads and writes the store through a node on this host, and waits for each answer."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from typing import Self

from raftd.client import calls, deleting
from raftd.client.blocking import BlockingNetwork, run
from raftd.client.leases import AsyncLease, AsyncSession
from raftd.client.locks import AsyncLock
from raftd.client.paging import Keys, Past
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
    """Finds the socket as raftctl does: `socket`, `node`, RAFTD_SOCKET, or the only one there is.

    `timeout` is the number of seconds for each call; every call can have its own. Threads may share
    a client, and a process may use it after a fork: each call has a connection to itself.

    All exceptions are subclasses of CallFailed. After OutcomeUnknown a write may have been done, or
    may still be done. After any other exception, nothing was changed.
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
        """Set a key. `lease`: a lease, a session, or its id. The key is deleted when that ends."""
        return run(self._pool.do(calls.put(key, value, lease), timeout))

    def get(
        self,
        key: Text,
        *,
        revision: int | None = None,
        stale: bool = False,
        timeout: float | None = None,
    ) -> Item | None:
        """Read a key, or None if it does not exist.

        `revision`: as it was then. `stale`: what this node has, even without a quorum.
        """
        return run(self._pool.do(calls.get(key, revision, stale=stale), timeout))

    def delete(self, key: Text, *, prefix: bool = False, timeout: float | None = None) -> Deleted:
        """Delete a key, or all keys that begin with `key`. They need not exist.

        Up to 10,000 keys are deleted atomically. More are deleted in steps, and `timeout` holds for
        each. If a later step fails, the exception is OutcomeUnknown.
        """
        return run(deleting.delete(self._pool, key, prefix, timeout))

    def range(
        self,
        prefix: Text = "",
        *,
        limit: int | None = None,
        revision: int | None = None,
        stale: bool = False,
        timeout: float | None = None,
    ) -> Iterator[Item]:
        """Yield the keys that begin with `prefix`, sorted by their bytes, all as of one revision.

        They are read in pages, and `timeout` holds for each page.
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
        """Yield the changes of a key, or of all keys that begin with `key`, the newest first.

        `before`: only those of earlier revisions.
        """
        past = Past(key, prefix=prefix, before=before, limit=limit)
        while (call := past.next_call()) is not None:
            yield from past.take(run(self._pool.do(call, timeout)))

    def txn(
        self,
        compare: Sequence[Compare],
        then: Sequence[Operation] = (),
        otherwise: Sequence[Operation] = (),
        *,
        timeout: float | None = None,
    ) -> Outcome:
        """Do all operations in `then` if all comparisons are true, and else those in `otherwise`.

        No other write comes in between. The outcome is true if the comparisons were.
        """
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
        """Iterate over the changes of a key, or of all keys that begin with `key`.

        The first change is the next one after the `with` block begins; with `after`, the first one
        after that revision; with `current`, a resync, which has the keys that exist.
        `timeout`: raise TimedOut if there is no change for so long; the iteration can go on then.
        """
        position = Position(key, prefix=prefix, after=after, current=current)
        return Watch(AsyncWatch(self._pool, position, timeout))

    def lease(self, ttl: float, *, timeout: float | None = None) -> Lease:
        """Make a lease for `ttl` seconds. Less than the cluster's least becomes that."""
        return Lease(AsyncLease(self._pool, run(self._pool.do(calls.grant(ttl), timeout))))

    def session(
        self,
        *,
        ttl: float | None = None,
        reserve: float | None = None,
        timeout: float | None = None,
    ) -> Session:
        """Begin a session: a lease that the daemon keeps alive as long as this program runs.

        `reserve` is the number of seconds that the program needs to stop its work: 1 by default, at
        most 10. It gets SessionLost so long before the session is over.

        `ttl` is how long the session outlasts a failure of this host: 1 to 60 seconds instead of
        15. Then `reserve` may be up to two thirds of it; if it leaves too little time for a
        renewal, this raises Invalid. Its default shrinks in proportion to a shorter `ttl`.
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
        """Wait until this program has the lock `name`. Only one in the cluster can have it, or so
        many `holders`, if all give the same number.

        Raises TimedOut if it has not got it after `wait` seconds; with 0, if it is not free now.
        The other arguments are those of `session`.
        """
        return Lock(run(AsyncLock.take(self._pool, name, holders, wait, reserve, timeout, ttl)))

    def close(self) -> None:
        """Close the connections of calls that are over. Watches and sessions go on."""
        run(self._pool.aclose())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Watch:
    """An iterator over changes: each revision once and in order. It never ends by itself.

    If the connection is lost, it goes on after the last change. If the history that it needs was
    trimmed meanwhile, the next change is a resync. It has a connection to itself, which the end of
    the `with` block closes.
    """

    def __init__(self, watch: AsyncWatch) -> None:
        self._watch = watch

    def __next__(self) -> Change:
        return run(anext(self._watch))

    def __iter__(self) -> Self:
        return self

    def close(self) -> None:
        run(self._watch.aclose())

    def __enter__(self) -> Self:
        run(self._watch.__aenter__())
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Lease:
    """The keys that were put with it are deleted when it ends. That is never before `until`, and
    soon after it.

    The end of a `with` block revokes the lease. Without one it ends in time.
    """

    def __init__(self, lease: AsyncLease) -> None:
        self._lease = lease

    @property
    def id(self) -> int:
        return self._lease.id

    @property
    def ttl(self) -> float:
        """How long it lasts after each `keep_alive`, in seconds."""
        return self._lease.ttl

    @property
    def until(self) -> float:
        """Until when it certainly lasts, in seconds: time.clock_gettime(time.CLOCK_BOOTTIME)."""
        return self._lease.until

    @property
    def remaining(self) -> float:
        """The seconds that are left until then."""
        return self._lease.remaining

    def keep_alive(self, *, timeout: float | None = None) -> None:
        """Start its time again. Raises LeaseLost if it has ended."""
        run(self._lease.keep_alive(timeout=timeout))

    def revoke(self, *, timeout: float | None = None) -> bool:
        """End it now, and delete its keys. Returns False if it had ended already."""
        return run(self._lease.revoke(timeout=timeout))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        run(self._lease.__aexit__())


class Session:
    """A lease that the daemon keeps alive as long as this program runs. When the program ends, for
    whatever reason, or its `with` block, the keys that were put with the session are deleted.

    Call `check` before each step that relies on the session, and `wait` instead of time.sleep. If
    the daemon is restarted, they resume the session. So one of them must be called every few
    seconds.
    """

    def __init__(self, session: AsyncSession) -> None:
        self._session = session

    @property
    def id(self) -> int:
        return self._session.id

    @property
    def until(self) -> float:
        """Until when it certainly lasts, in seconds: time.clock_gettime(time.CLOCK_BOOTTIME)."""
        return self._session.until

    @property
    def remaining(self) -> float:
        """The seconds that are left until then. The daemon usually keeps them between 10 and 15."""
        return self._session.remaining

    def check(self) -> None:
        """Raise SessionLost if the program must stop relying on the session."""
        run(self._session.check())

    def wait(self, seconds: float) -> None:
        """Sleep. Raises SessionLost as soon as the program must stop relying on the session."""
        run(self._session.wait(seconds))

    def close(self) -> None:
        run(self._session.aclose())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Lock(Session):
    """A session with a lock. The program has it until the end of the `with` block, unless `check`
    or `wait` raise SessionLost: then it must stop, because others may get the lock."""

    def __init__(self, lock: AsyncLock) -> None:
        super().__init__(lock)
        self._lock = lock

    @property
    def token(self) -> int:
        """Larger than that of each earlier holder. Pass it to whatever can refuse an older one: a
        transaction compares it with Compare(name, held=token)."""
        return self._lock.token
