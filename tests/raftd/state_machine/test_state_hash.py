"""CHECK entries detect a diverged state, and never report a correct one."""

import pytest
from msgspec.structs import replace

from raftd.raft.log import EntryType
from raftd.state_machine import features, state_hash
from raftd.state_machine.state_hash import LOG, TABLES, Context, Diverged, Tables, check_payload
from raftd.wire import record

OWN = Context(features.CHECKS, hash=11, check_index=5, check_hash=22, tables=Tables(3, 1000, 33))
TIME_MS = 2000


def entry(kind, payload=b""):
    return record.decode(record.encode(9, 1, kind, payload, TIME_MS))


def follow_check(context, payload):
    return state_hash.follow(context, [entry(EntryType.CHECK, payload)])


@pytest.mark.parametrize(("of", "index", "value"), [(LOG, 5, 22), (TABLES, 3, 33)])
def test_only_another_hash_at_the_same_mark_is_a_divergence(of, index, value):
    with pytest.raises(Diverged, match=f"local hash {value:08x}, majority hash 00000001") as raised:
        follow_check(OWN, check_payload(index, 1, of=of))
    assert raised.value.index == index
    for payload in (check_payload(index, value, of=of), check_payload(index + 1, 1, of=of)):
        assert follow_check(OWN, payload) == replace(OWN, check_index=9, check_hash=11)


def test_a_node_without_a_hash_of_its_own_has_not_diverged():
    unhashed = replace(OWN, tables=Tables(3, 1000, 0))
    assert follow_check(unhashed, check_payload(3, 1, of=TABLES)).check_index == 9
    assert follow_check(replace(OWN, check_index=0), check_payload()).check_index == 9
    assert follow_check(Context(), check_payload(5, 1)) == Context()


def test_a_check_of_the_first_release_compares_the_log_hash():
    assert follow_check(OWN, check_payload(5, 22)[1:]).check_index == 9
    with pytest.raises(Diverged):
        follow_check(OWN, check_payload(5, 1)[1:])


@pytest.mark.parametrize("payload", [b"", check_payload(of=2), check_payload() + b"\0"])
def test_a_check_in_an_unknown_format_is_not_skipped(payload):
    with pytest.raises(features.NotSupported):
        follow_check(OWN, payload)


def test_a_mark_of_the_tables_discards_their_previous_hash():
    assert follow_check(OWN, check_payload(of=TABLES)).tables == Tables(9, TIME_MS, 0)


def test_a_feature_level_only_rises_and_makes_a_comparison_of_the_tables_due():
    def follow_level(level):
        return state_hash.follow(OWN, [entry(EntryType.FEATURES, features.encode(level))])

    assert follow_level(0) == follow_level(OWN.level) == OWN
    assert follow_level(2) == replace(OWN, level=2, tables=Tables(3, 0, 33))


def test_a_command_needs_one_check_to_mark_it_and_one_to_verify_it():
    def apply(context, kind, payload=b""):
        entries = [entry(kind, payload)]
        return state_hash.hashed(state_hash.follow(context, entries), entries, [b""])

    assert not apply(OWN, EntryType.NO_OP).wants_check
    assert not Context(fresh=True).wants_check
    context = apply(apply(OWN, EntryType.COMMAND), EntryType.NO_OP)
    for _ in range(2):
        assert context.wants_check
        context = apply(context, EntryType.CHECK, check_payload())
    assert not context.wants_check


def test_the_hash_covers_the_earlier_hash_the_records_and_the_results():
    def hash_of(context, payload, result):
        return state_hash.hashed(context, [entry(EntryType.COMMAND, payload)], [result]).hash

    hashes = {
        hash_of(OWN, b"a", b"1"),
        hash_of(OWN, b"b", b"1"),
        hash_of(OWN, b"a", b"2"),
        hash_of(replace(OWN, hash=12), b"a", b"1"),
    }
    assert len(hashes) == 4
    assert hash_of(Context(), b"a", b"1") == 0


def test_levels_and_checks_begin_a_step_and_a_mark_of_the_tables_is_one():
    ordinary = [entry(EntryType.COMMAND, check_payload(of=TABLES)), entry(EntryType.NO_OP)]
    ordinary.append(replace(ordinary[0], type=EntryType.CONFIGURATION))
    for special in (entry(EntryType.FEATURES, b"\1"), entry(EntryType.CHECK, check_payload())):
        assert state_hash.batch_size([*ordinary, special, *ordinary]) == 3
        assert state_hash.batch_size([special, *ordinary]) == 4
    assert state_hash.batch_size([entry(EntryType.CHECK, check_payload(of=TABLES)), *ordinary]) == 1


def test_the_context_does_not_depend_on_how_entries_are_batched():
    first = [entry(EntryType.NO_OP)]
    second = [entry(EntryType.COMMAND)]
    together = state_hash.hashed(OWN, first + second, [b"", b"1"])
    assert together == state_hash.hashed(state_hash.hashed(OWN, first, [b""]), second, [b"1"])
    assert together.wants_check
