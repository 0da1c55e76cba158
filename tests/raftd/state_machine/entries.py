"""Log entries to apply, and a summary for comparing the resulting states."""

from raftd.raft.log import EntryType
from raftd.state_machine import features
from raftd.state_machine.kv import commands as kv
from raftd.state_machine.state_machine import ID_BYTES, Command, encode_command
from raftd.wire import record

COMMANDS = (
    kv.LeaseGrant(5000, 10),
    kv.Put(b"lock/a", b"", 10),
    kv.Txn((kv.Compare(b"lock", "held", "=", 3),), (kv.Put(b"a", b"1"), kv.Range(b"", 5))),
    kv.Txn((), (kv.Put(b"undone", b""), kv.Put(b"b", b"", 99))),
    kv.Transaction(
        (kv.Condition(b"a", b"z", "value", "!=", b"x"),),
        (kv.Assign(b"a", b"", keep_value=True), kv.Remove(b"a", b"c")),
    ),
    kv.Compact(4),
    kv.LeaseRevoke((10,)),
)


def log():
    yield record.encode(1, 1, EntryType.FEATURES, features.encode(features.RELEASE_0_2), 0)
    for index, each in enumerate(COMMANDS, 2):
        id_, body = index.to_bytes(ID_BYTES), kv.encode(kv.OnBehalf(each, 998))
        payload = encode_command(Command(id_, 1000, "n1", body, bytes(ID_BYTES)))
        yield record.encode(index, 1, EntryType.COMMAND, payload, 0)


def summary(state):
    return state.last_applied, state.context, state.hash_later()(), state.answers("n1")
