"""Reads and changes intervals of keys in a store, as a remote client."""

from raftd.state_machine.kv import transacting
from raftd.state_machine.kv.commands import Decided, OnBehalf, Transaction, encode
from raftd.state_machine.kv.queries import decode_answer
from tests.raftd.state_machine.kv.store import run

ALL = b"\0", b"\0"


def ask(store, query):
    answer = decode_answer(store.read(encode(query)))
    return getattr(answer, "code", answer)


def change(store, command):
    (result,) = run(store, OnBehalf(command, 998, "client"))
    if not isinstance(result, Decided):
        return getattr(result, "code", None)
    reads = transacting.reads(command, result)
    return transacting.outcome(command, result, ask(store, reads).found if reads else ())


def do(store, *steps):
    return change(store, Transaction((), steps))
