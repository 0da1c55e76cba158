"""The reader of etcd's snapshots returns what was written, and refuses anything else in words."""

import io
import random
import struct
from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftd.offline.etcd import bbolt
from raftd.offline.etcd.importing import EtcdSource
from raftd.offline.founding import MAX_FIRST_INDEX
from raftd.state_machine import copies
from raftd.state_machine.kv.tables import KeyValueTables
from raftd.storage.backup import InvalidBackup
from tests.raftd.offline.etcd_files import PAGE, database, deletion, put, sealed, store


@given(st.integers(0, 300), st.integers(1, 2 * PAGE), st.integers(0, 3 * PAGE), st.integers())
def test_trees_of_any_shape_are_read_back(count, key_size, value_size, seed):
    dice = random.Random(seed)
    keys = sorted({dice.randbytes(dice.randint(1, key_size)) for _ in range(count)})
    pairs = [(key, dice.randbytes(dice.randint(0, value_size))) for key in keys]
    data = database({b"b": pairs, b"a": []})
    reader = bbolt.Reader(io.BytesIO(data), len(data))
    assert [*reader.pairs(b"b")] == pairs
    assert reader.last_key(b"b") == max(keys, default=b"")
    assert [*reader.pairs(b"a")] == [*reader.pairs(b"missing")] == []


def test_a_branch_that_leads_to_itself_is_refused():
    data = store([put(revision, b"k" * 100) for revision in range(2, 12)])
    page = next(page for page in range(len(data) // PAGE) if data[page * PAGE + 8] == 1)
    struct.pack_into("<Q", data, page * PAGE + 24, page)
    with pytest.raises(
        bbolt.Malformed, match=f"page {page} has the wrong ID or is referenced twice"
    ):
        list(bbolt.Reader(io.BytesIO(data), len(data)).pairs(b"key"))


@pytest.mark.long
@pytest.mark.parametrize(
    "seeds", [range(300), pytest.param(range(300, 2000), marks=pytest.mark.long)]
)
def test_damage_under_a_right_checksum_gives_a_valid_state_or_a_refusal(tmp_path, seeds):
    changes = [put(n, b"k%d" % (n % 9), value=b"v", lease=n % 3) for n in range(2, 30)]
    whole = store(
        [*changes, deletion(30, b"k1")],
        [(1, 10), (2, 600)],
        meta=[(b"finishedCompactRev", put(2, b"")[0])],
    )
    used = [at for at in range(len(whole)) if any(whole[max(0, at - 4) : at + 4])]
    outcomes, state = Counter(), tmp_path / "state"
    for seed in seeds:
        dice, data = random.Random(seed), whole.copy()
        for at in dice.sample(used, dice.choice([1, 1, 3])):
            data[at] = dice.choice([0, 255, data[at] ^ 1, dice.randrange(256)])
        if seed % 20 == 0:
            del data[dice.randrange(0, len(data), PAGE) :]
        file = io.BufferedReader(io.BytesIO(sealed(data)))  # it allocates what a read asks for
        file.raw.name = f"seed {seed}"
        state.unlink(missing_ok=True)
        try:
            EtcdSource(file, {}, keep_leases=seed % 4 > 0).write_state(MAX_FIRST_INDEX, state)
        except InvalidBackup:
            outcomes["refused"] += 1
        else:
            assert copies.verify(state, KeyValueTables()) == MAX_FIRST_INDEX - 1
            outcomes["restored"] += 1
    assert min(outcomes["refused"], outcomes["restored"]) > len(seeds) / 10, outcomes


def test_a_page_that_claims_terabytes_is_not_read():
    data = store([])
    struct.pack_into("<I", data, len(data) - PAGE + 12, 2**32 - 1)
    with pytest.raises(bbolt.Malformed, match="the database ends before"):
        bbolt.Reader(io.BufferedReader(io.BytesIO(data)), len(data))
