"""Access control. Each call of raftd.api passes its `Caller` to a `check` function here.

                                       administrator   other local user   remote client
    see the status; use own leases          yes              yes              yes
    read and write keys                     yes              yes              yes
    read keys under raftd/                  yes              yes
    see log, snapshots, leases, locks       yes              yes
    close the lease of another user         yes              yes
    use the lease of a remote client        yes                               yes
    write keys under raftd/                 yes
    touch an administrator's lease or lock  yes
    change the cluster                      yes

Administrators are root and the user that the daemon runs as. Keys under raftd/ decide where root
runs services and jobs. Whether a write touches an administrator's lock depends on the state in
which it is applied, so raftd.state_machine.kv.guards enforces that rule.

A remote client with `rights` is limited further. It reads and writes only under its prefixes, uses
only its own leases, and cannot compact. It lists the keys of a lease only if it may read them all,
and revokes it only if it may write them all; the guards enforce that, too. A lease from etcd
has no owner, so each client that may write something can use it.
"""

from __future__ import annotations

import os
from enum import Enum
from functools import cached_property

import msgspec

from raftd.api.base.rights import Rights, covers, end_of
from raftd.errors import CallFailed, Code, NotPermitted, Refused
from raftd.node.requests.lanes import Lane, Reader
from raftd.scheduler.turns import Owner
from raftd.state_machine.kv import commands, intervals, queries, transacting
from raftd.state_machine.kv.commands import BaseCommand
from raftd.state_machine.kv.describe import show
from raftd.state_machine.kv.queries import Lease, Query
from raftd.state_machine.kv.writers import IMPORTED, NO_USER, is_administrator

PREFIX = intervals.HIDDEN


class Caller(msgspec.Struct, frozen=True, dict=True):
    """A local user, or the remote client named `client`."""

    uid: int
    client: str = ""
    process: int = 0
    """Grants no rights. It is only used to schedule the processes of one user fairly."""
    rights: Rights | None = None
    """The prefixes to which a remote client is restricted, or None if it is unrestricted."""
    entry_revision: int = 0
    """The revision of the client's entry that gave it these rights, or 0 without an entry. Its
    writes and keep-alives are refused once the entry has changed."""

    @classmethod
    def remote(
        cls, client: str, process: int = 0, rights: Rights | None = None, entry_revision: int = 0
    ) -> Caller:
        assert client, "a remote client has a name"
        return cls(NO_USER, client, process, rights, entry_revision)

    @classmethod
    def of(cls, owner: Owner) -> Caller:
        who, process = owner
        return cls.remote(who, process) if isinstance(who, str) else cls(who, "", process)

    @cached_property
    def reader(self) -> Reader:
        """The queue in which this caller's queries wait for a thread."""
        lane = Lane.NODE if self is DAEMON else Lane.CLIENTS
        return Reader(lane, Owner(self.client or self.uid, self.process))

    @cached_property
    def is_administrator(self) -> bool:
        return is_administrator(self.uid, DAEMON.uid)


DAEMON = Caller(os.geteuid())
"""The daemon itself. Its reads do not wait behind those of clients."""
MONITOR = Caller(DAEMON.uid)
"""Has the daemon's rights, but its reads queue with those of clients and never delay a lease."""


class Action(Enum):
    STATUS = "see the status"
    LEASE = "use leases"
    READ = "read keys"
    WRITE = "write keys"
    COMPACT = "compact the history"
    INSPECT = "inspect the log, snapshots, or other users' leases"
    ADMINISTER = "administer the cluster"


_FOR_LOCAL_USERS = (Action.INSPECT, Action.ADMINISTER)


def check(caller: Caller, action: Action, key: bytes = b"", *, prefix: bool = False) -> None:
    """Raise NotPermitted unless `caller` may perform `action`. READ and WRITE apply to `key`, or
    with `prefix` to all keys that start with it."""
    if caller.is_administrator:
        return
    if key.startswith(PREFIX) or (prefix and PREFIX.startswith(key)):
        if caller.client:
            raise NotPermitted(f'only local users may access keys under "{PREFIX.decode()}"')
        if action is Action.WRITE:
            raise NotPermitted(f'only root may write keys under "{PREFIX.decode()}": use sudo')
    if caller.client and action in _FOR_LOCAL_USERS:
        raise NotPermitted(f"a remote client may not {action.value}: use raftctl on a member")
    if action is Action.ADMINISTER:
        raise NotPermitted(f"only root and the daemon's own user may {action.value}: use sudo")
    if caller.rights is not None:
        check_interval(caller, action, key, end_of(key) if prefix else b"")


def check_interval(caller: Caller, action: Action, key: bytes, end: bytes) -> None:
    """Raise NotPermitted unless the caller's `rights` cover the interval. No other rule applies,
    because intervals never include keys under raftd/."""
    rights = caller.rights
    if rights is None:
        return
    if action is Action.READ or action is Action.WRITE:
        if not covers(rights.read if action is Action.READ else rights.write, key, end):
            raise _denial(caller, f"{action.value} {'from' if end else 'such as'} {show(key)}")
    elif action is Action.COMPACT or (action is Action.LEASE and not rights.read):
        raise _denial(caller, action.value)


def _denial(caller: Caller, what: str) -> CallFailed:
    """Return the error for a denied call. Clients treat a denial as final, so a node whose client
    list may be outdated reports that it is unavailable instead."""
    if caller.rights is not None and not caller.rights.is_current:
        return Refused("this node has not caught up since it started", code=Code.UNAVAILABLE)
    return NotPermitted(f'the client "{caller.client}" may not {what}: see `raftctl clients`')


def _check_transaction(caller: Caller, txn: commands.Transaction) -> None:
    for part in transacting.parts(txn):
        if isinstance(part, commands.Assign):
            check(caller, Action.WRITE, part.key)
            if part.previous:
                check(caller, Action.READ, part.key)
            continue
        if isinstance(part, commands.Remove):
            check_interval(caller, Action.WRITE, part.key, part.end)
        if not isinstance(part, commands.Remove) or part.previous:
            check_interval(caller, Action.READ, part.key, part.end)


def _check_txn(caller: Caller, txn: commands.Txn) -> None:
    for compare in txn.compare:
        if compare.subject == "held":
            check(caller, Action.READ, compare.key + b"/", prefix=True)
        else:
            check(caller, Action.READ, compare.key)
    for operation in (*txn.then, *txn.otherwise):
        check_command(caller, operation)


def check_command(caller: Caller, command: BaseCommand) -> None:
    """Raise NotPermitted unless `caller` may run `command`, including both branches of a txn."""
    match command:
        case commands.Put() | commands.Delete():
            check(caller, Action.WRITE, command.key)
        case commands.Transaction():
            _check_transaction(caller, command)
        case commands.DeletePrefix():
            check(caller, Action.WRITE, command.prefix, prefix=True)
        case commands.Get() | commands.Range():
            check_query(caller, command)
        case commands.Txn():
            _check_txn(caller, command)
        case commands.Compact():
            check(caller, Action.COMPACT)
        case commands.LeaseGrant() | commands.LeaseRevoke() | commands.LeaseClose():
            check(caller, Action.LEASE)
        case _:
            check(caller, Action.ADMINISTER)


def _check_keys(caller: Caller, keys: tuple[bytes, ...]) -> None:
    for key in keys:
        if caller.rights is not None or key.startswith(PREFIX):
            check(caller, Action.READ, key)


def check_query(caller: Caller, query: Query) -> None:
    """Raise NotPermitted unless `caller` may run `query`. Local users may run any query."""
    if not caller.client:
        return
    match query:
        case commands.Get():
            check(caller, Action.READ, query.key)
        case queries.Several():
            _check_keys(caller, query.keys)
        case commands.Range():
            check(caller, Action.READ, query.prefix, prefix=True)
        case commands.Select():
            check_interval(caller, Action.READ, query.key, query.end)
        case commands.Transaction():
            _check_transaction(caller, query)
        case queries.History():
            check(caller, Action.READ, query.key, prefix=query.prefix)
        case queries.ReadAt():
            for _, read in query.reads:
                check_query(caller, read)
        case _:
            check(caller, Action.INSPECT)


def may_use(caller: Caller, lease: Lease) -> bool:
    """Return whether `caller` may use the lease. As in etcd, unrestricted remote clients share
    their leases, because they all have the same uid."""
    if caller.rights is not None and lease.client != caller.client:
        return lease.client == IMPORTED and bool(caller.rights.write)
    return caller.is_administrator or (lease.uid == caller.uid and not lease.privileged)


def limits_for(caller: Caller, command: BaseCommand) -> tuple[bytes, ...] | None:
    """Return the value of `OnBehalf.limits` for this command."""
    if caller.rights is None:
        return None
    return caller.rights.write if isinstance(command, commands.LeaseRevoke) else ()


def check_owner(caller: Caller, lease: Lease) -> None:
    """Raise Refused unless `caller` may keep the lease alive, revoke it, or resume its session."""
    if not may_use(caller, lease):
        raise Refused(f"lease {lease.id} belongs to another user", code=Code.NOT_OWNER)


def check_close(caller: Caller, lease: Lease) -> None:
    """Raise NotPermitted or Refused unless `caller` may close the lease. Closing a lease can stop a
    command that its owner is running."""
    if caller.is_administrator:
        return
    if caller.client:
        check_owner(caller, lease)
    elif lease.privileged or is_administrator(lease.uid, DAEMON.uid):
        raise NotPermitted(f"lease {lease.id} belongs to root or the daemon's own user: use sudo")
