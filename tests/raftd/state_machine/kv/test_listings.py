"""A listing gives the items of one state, whatever happens later, and its size is exact."""

from contextlib import closing
from random import Random

import pytest
from msgspec.structs import replace

from raftd.etcd.messages import pb
from raftd.etcd.responses import fill_item
from raftd.state_machine.kv import listings, selecting, transacting
from raftd.state_machine.kv.commands import (
    Decided,
    Delete,
    LeaseGrant,
    OnBehalf,
    Put,
    Select,
    Trim,
    encode,
)
from raftd.state_machine.kv.queries import (
    Found,
    Listed,
    Recall,
    Transacted,
    Trimmed,
    decode_answer,
)
from raftd.state_machine.sqlite import SqliteState
from tests.raftd.state_machine.kv.interval_model import Model, Requests
from tests.raftd.state_machine.kv.store import run

KEYS = (b"a", b"a\0", b"ab", b"b", b"raftd", b"raftd0", b"z", b"\xff")
ALL = Select(b"\0", b"\0")


@pytest.fixture
def store(tmp_path, monkeypatch):
    monkeypatch.setattr(selecting, "PLAIN_BYTES", 0)
    with closing(SqliteState(tmp_path, durable=False)) as state:
        yield state


def ask(store, query):
    answer = decode_answer(store.read(encode(query)))
    return getattr(answer, "code", answer)


def pages(store, listing, size_only):
    events = tuple(listing.events)
    while events:
        yield (page := ask(store, Recall(False, (), Listed(events, listing.keys_only, size_only))))
        events = () if isinstance(page, Trimmed) else events[page.count :]


def expanded(store, result):
    """Return `result` with items in place of listings, after checking their measured sizes."""
    if isinstance(result, Transacted):
        return replace(result, results=tuple(expanded(store, each) for each in result.results))
    if not isinstance(result, Found) or result.listing is None:
        return result
    items = tuple(item for page in pages(store, result.listing, False) for item in page.items)
    response = pb.RangeResponse()
    for item in items:
        fill_item(response.kvs.add(), item)
    assert sum(page.size for page in pages(store, result.listing, True)) == response.ByteSize()
    return replace(result, items=items, listing=None)


@pytest.mark.parametrize("seed", [0, *(pytest.param(n, marks=pytest.mark.long) for n in (1, 2, 3))])
def test_random_requests_that_are_read_after_later_writes(store, monkeypatch, seed):
    random = Random(seed)
    monkeypatch.setattr(listings, "PAGE_BYTES", random.randrange(1, 8))
    monkeypatch.setattr(listings, "MEASURED_BYTES", random.randrange(1, 4))
    run(store, LeaseGrant(1), LeaseGrant(1), Put(b"raftd/x", b"own"))
    model, requests = Model((1, 2)), Requests(random, KEYS, (b"\0", b"\0", b"raftd/"), (1, 2))
    results = []
    for _ in range(400 if seed else 60):
        requests.newest = newest = store.last_applied
        queries = requests.select(), requests.transaction(writes=False)
        results += [(ask(store, query), model.read(query, newest)) for query in queries]
        txn = requests.transaction()
        (decided,), expected = run(store, OnBehalf(txn, 998, "c")), model.apply(txn, newest + 1)
        if isinstance(decided, Decided) and (reads := transacting.reads(txn, decided)):
            results.append((transacting.outcome(txn, decided, ask(store, reads).found), expected))
    assert sum(found != expected for found, expected in results) > 20, "too few have listings"
    for found, expected in results:
        assert expanded(store, found) == expected


def test_the_size_is_exact_at_each_length_of_a_varint(store):
    leases = [(1 << bits) - less for bits in range(7, 63, 7) for less in (0, 1)] + [2**63 - 1]
    run(store, *(LeaseGrant(1, each) for each in leases))
    run(store, *(Put(b"%d" % each, b"", each) for each in leases))
    lengths = [*range(100, 130), *range(16_360, 16_386), (1 << 21) - 1, 1 << 21]
    run(store, *(Put(b"v%d" % each, bytes(each)) for each in lengths))
    run(store, Put(b"k" * 127, b""), *[Put(b"k" * 128, b"")] * 128)
    for select in ALL, replace(ALL, keys_only=True):
        assert len(expanded(store, ask(store, select)).items) == len(leases) + len(lengths) + 2


def test_a_query_handles_a_bounded_part(store):
    run(store, *(Put(b"%02d" % n, bytes(100_000)) for n in range(50)))
    listing = ask(store, ALL).listing
    assert max(page.count for page in pages(store, listing, False)) == 3
    assert [page.count for page in pages(store, listing, True)] == [41, 9]


@pytest.mark.parametrize("change", [Put(b"b", b"new"), Delete(b"b")])
def test_trimming_matters_only_if_a_listed_key_has_changed(store, change):
    run(store, *(Put(key, b"old") for key in KEYS))
    found = ask(store, ALL)
    run(store, Put(b"other", b""), Trim(store.last_applied + 1))
    assert [item.key for item in expanded(store, found).items] == [*KEYS]
    run(store, change, Trim(store.last_applied + 1))
    for size_only in False, True:
        assert isinstance([*pages(store, found.listing, size_only)][-1], Trimmed)
