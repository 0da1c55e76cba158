"""Calls every method of the interfaces with boundary values, on a real node.

Each reply must be one that the interface describes. The node must go on and log no traceback.
"""

import json
import random
import socket
from base64 import b64encode

import msgspec
import pytest
from msgspec import inspect as types

from raftd.varlink import protocol
from raftd.varlink.protocol import CallError
from tests.raftd.varlink.clients import call_bytes
from tests.raftd.varlink.handler_calls import INTERFACES, check_error, checked
from tests.support.daemons.cluster import Cluster

NUMBERS = [
    0,
    1,
    2,
    -1,
    1000,
    1001,
    10_001,
    2**31,
    2**32,
    2**47 - 1,
    2**47,
    2**63 - 1,
    -(2**63),
    2**63,
]
BYTES = [
    b"",
    b"a",
    b"\0",
    b"\xff",
    b"a/1",
    b"a\x002",
    *(b"\xff" * n for n in (4079, 4096, 4097, 1 << 20)),
]
# None of these is an address, so the node connects to nobody.
TEXTS = [*(b64encode(each).decode() for each in BYTES), "node1", "\0", "\n", "%s", "é" * 1000, "<"]
KEY = "YQ=="
STREAMS = {"Watch", "Session", "Fetch", "ReadLog"}


def boundaries(kind):
    """Values for a type, a harmless one first. Those for a struct vary one field at a time."""
    match kind:
        case types.UnionType():
            return boundaries(next(t for t in kind.types if not isinstance(t, types.NoneType)))
        case types.StructType():
            usual = {each.name: boundaries(each.type)[0] for each in kind.fields if each.required}
            return [usual, *(usual | {f.name: v} for f in kind.fields for v in boundaries(f.type))]
        case types.ListType():
            parts = boundaries(kind.item_type)
            return [[], *([each] for each in parts), *(parts[1:2] * n for n in (1000, 1001, 5000))]
        case types.LiteralType():
            return [*kind.values, ""]
        case types.DictType():
            return [nested(depth) for depth in (0, 6, 7, 200)]
    return {
        types.IntType: [1, *NUMBERS],
        types.BoolType: [False, True],
        types.StrType: [KEY, *TEXTS],
    }[type(kind)]


def nested(depth):
    return {"then": [{"txn": nested(depth - 1)}]} if depth else {}


def mixed(kind, dice, lease):
    """Several fields at a time, and often a key and a lease that exist."""
    match kind:
        case types.UnionType():
            return mixed(
                next(t for t in kind.types if not isinstance(t, types.NoneType)), dice, lease
            )
        case types.StructType():
            optional = dice.sample(kind.fields, min(len(kind.fields), dice.randint(1, 3)))
            return {
                f.name: mixed(f.type, dice, lease)
                for f in kind.fields
                if f.required or f in optional
            }
        case types.ListType():
            return [mixed(kind.item_type, dice, lease)]
    values = boundaries(kind)
    usual = lease if isinstance(kind, types.IntType) else values[0]
    return usual if dice.random() < 0.4 else dice.choice(values)


def call(node, method, parameters):
    """Returns the last reply. A stream may stay silent, so it is left after a moment."""
    more = method.rpartition(".")[2] in STREAMS
    reply = {"continues": True}
    with socket.socket(socket.AF_UNIX) as sock:
        sock.settimeout(90)
        sock.connect(str(node.socket))
        sock.sendall(call_bytes(method, parameters, more=more))
        sock.settimeout(0.03 if more else 90)
        data = b""
        while reply.get("continues"):
            while b"\0" not in data:
                try:
                    piece = sock.recv(1 << 20)
                except TimeoutError:
                    assert more, "no answer"
                    return reply
                assert piece, "the node has closed the connection"
                data += piece
            message, _, data = data.partition(b"\0")
            reply = json.loads(message)
            if "error" in reply:
                assert b"unexpected" not in message
                check_error(CallError(reply["error"], reply["parameters"]))
            else:
                checked(method, reply["parameters"])
    return reply


@pytest.mark.parametrize("seed", [None, 1])
def test_no_boundary_value_crashes_the_node(seed):
    dice = random.Random(seed or 0)
    with Cluster(1, log="info").start() as cluster:
        node = cluster["node1"]
        for name, interface in INTERFACES.items():
            for method in interface.methods.values():
                call(node, f"{protocol.NODE}.Undrain", {})
                cluster.wait_until_writable(node, "a", "1")
                granted = call(node, f"{protocol.LEASES}.Grant", {"ttl_ms": 60_000})
                kind, lease = types.type_info(method.parameters), granted["parameters"]["lease"]
                cases = boundaries(kind)
                if seed is not None:
                    cases = [mixed(kind, dice, lease) for _ in range(2 * len(cases))]
                for parameters in cases:
                    try:
                        call(node, f"{name}.{method.name}", parameters)
                    except (AssertionError, OSError, KeyError, msgspec.ValidationError) as error:
                        error.add_note(
                            f"{method.name} { ({k: str(v)[:80] for k, v in parameters.items()}) }"
                        )
                        raise
        cluster.wait_until_writable(node, "a", "2")
