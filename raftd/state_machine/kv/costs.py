"""`cost_of` classifies an encoded query by how long it can take, without running it."""

from __future__ import annotations

from collections.abc import Sequence
from enum import IntEnum

from raftd.state_machine.kv import queries, transacting
from raftd.state_machine.kv.commands import Condition, Get, Select, Transaction, encode
from raftd.state_machine.kv.queries import DirectLeases, Latest, Leases, ReadAt, Recall, Several

# In msgpack, the tag follows the array byte.
_QUICK = tuple(encode(each)[1:2] for each in (Get(b""), Several(()), Latest(0), DirectLeases()))
_QUICK_READ_AT = encode(ReadAt(True, ()))[1:3], encode(Recall(True, ()))[1:3]


class Cost(IntEnum):
    QUICK = 0
    """A few lookups, which the event loop may run itself."""
    EXACT = 1
    """Lookups of exact keys that are many, or whose past versions have to be searched."""
    SCAN = 2
    """All other queries. Even a `Select` with a limit counts its whole interval."""


def cost_of(query: bytes) -> Cost:
    if query[1:2] in _QUICK or query[1:3] in _QUICK_READ_AT:
        return Cost.QUICK
    try:
        wanted: queries.Query = queries.decode_query(query)
    except (ValueError, RecursionError):
        return Cost.SCAN  # running it reports the error
    if isinstance(wanted, Leases) and wanted.ids is not None:
        return Cost.QUICK if len(wanted.ids) <= queries.MAX_QUICK else Cost.EXACT
    if isinstance(wanted, ReadAt | Recall):
        return max(Cost.EXACT, _cost_of_reads([read for _, read in wanted.reads]))
    reads = transacting.parts(wanted) if isinstance(wanted, Transaction) else [wanted]
    return _cost_of_reads([*reads])


def _cost_of_reads(reads: Sequence[object]) -> Cost:
    cost = Cost.QUICK if len(reads) <= queries.MAX_QUICK else Cost.EXACT
    for read in reads:
        if not (isinstance(read, Get) or (isinstance(read, Select | Condition) and not read.end)):
            return Cost.SCAN
        if isinstance(read, Select) and read.revision > 0:
            cost = Cost.EXACT
    return cost
