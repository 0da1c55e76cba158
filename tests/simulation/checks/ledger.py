"""What the committed transactions must have done to some accounts, counted apart from the store.

transactions are atomic    each one decides by what is there, and does all or nothing. Whoever reads
                           all accounts finds what they were at that revision, and always one sum
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from operator import attrgetter

import msgspec

from raftd.state_machine.kv.commands import (
    Decided,
    Delete,
    Put,
    Refused,
    Trim,
    Txn,
    decode_command,
    decode_result,
    unwrapped,
)
from raftd.state_machine.kv.queries import Item
from raftd.state_machine.state_machine import Committed
from tests.simulation.simulator.violation import Violation

NAME = b"account/"
SUM = 100
ATOMIC = "transactions are atomic"
Events = tuple[tuple[bytes, bytes | None], ...]
"""Keys and new values; None: deleted."""
Accounts = dict[bytes, tuple[bytes, int]]
"""Values, and the revisions that have set them."""


class Booked(msgspec.Struct, frozen=True):
    """What one revision has changed, and all accounts after it."""

    revision: int
    events: Events
    accounts: Accounts


class Ledger:
    """`trimmed`: the history was forgotten up to there."""

    def __init__(self) -> None:
        self._booked = [Booked(0, (), {})]
        self._applied = 0
        self.trimmed = 0

    @property
    def last(self) -> int:
        """The revision of the last change."""
        return self._booked[-1].revision

    def after(self, revision: int) -> Sequence[Booked]:
        """All changes that came later."""
        return self._booked[bisect_right(self._booked, revision, key=attrgetter("revision")) :]

    def applied(self, entries: Sequence[Committed], results: Sequence[bytes]) -> None:
        """By some node. Only the first one counts. Raises Violation."""
        for entry, result in zip(entries, results, strict=True):
            if entry.index <= self._applied:
                continue
            self._applied = entry.index
            match entry.body and unwrapped(decode_command(entry.body)):
                case Trim(revision):
                    self.trimmed = max(self.trimmed, revision)
                case Txn() as txn if any(each.key.startswith(NAME) for each in txn.compare):
                    self._book(entry.index, txn, result)

    def _book(self, revision: int, txn: Txn, result: bytes) -> None:
        accounts = dict(self._booked[-1].accounts)
        failed = tuple(
            number
            for number, compare in enumerate(txn.compare)
            if accounts.get(compare.key, (b"", 0))[1] != compare.operand
        )
        changes = [each for each in txn.then if isinstance(each, Put | Delete)]
        is_refused = not failed and any(isinstance(each, Put) and each.lease for each in changes)
        decided = decode_result(result)
        is_right = isinstance(decided, Decided) and decided.failed == (failed,)
        if not (isinstance(decided, Refused) if is_refused else is_right):
            raise Violation(ATOMIC, f"{txn} has the result {decided}; false are {failed}")
        if failed or is_refused or not changes:
            return
        for each in changes:
            if isinstance(each, Put):
                accounts[each.key] = each.value, revision
            else:
                del accounts[each.key]
        events = tuple((each.key, getattr(each, "value", None)) for each in changes)
        self._booked.append(Booked(revision, events, accounts))

    def check(self, items: Iterable[Item], revision: int) -> None:
        """Somebody has read these, as the accounts after `revision`. Raises Violation."""
        found = {item.key: (item.value, item.modified) for item in items}
        if found and sum(int(value) for value, _ in found.values()) != SUM:
            raise Violation(ATOMIC, f"the sum is wrong at revision {revision}: {found}")
        count = bisect_right(self._booked, revision, key=attrgetter("revision"))
        if found != (accounts := self._booked[count - 1].accounts):
            raise Violation(ATOMIC, f"at revision {revision} there are {accounts}, not {found}")
