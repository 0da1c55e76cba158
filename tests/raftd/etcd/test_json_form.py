"""JSON is read and written as protobuf's own library does, and bad input gets an error."""

import json
import random

import pytest
from google.protobuf import json_format

from raftd.etcd.json_form import first_value, from_json, to_json
from raftd.etcd.messages import pb
from raftd.etcd.status import Failure
from tests.raftd.etcd.random_messages import fields
from tests.raftd.http.wire import damaged


def read(kind, text):
    return from_json(kind, first_value(text)[0])


def test_random_messages_agree_with_the_library():
    dice = random.Random(1)
    for kind in [*vars(pb).values()] * 10:
        message = kind(**fields(dice, kind.DESCRIPTOR))
        assert to_json(message) == json_format.MessageToDict(
            message, preserving_proto_field_name=True
        )
        camel = json_format.MessageToJson(message, use_integers_for_enums=True)
        assert read(kind, camel.encode()) == from_json(kind, to_json(message)) == message


def test_any_input_gives_a_message_or_invalid_argument():
    dice, codes = random.Random(2), set()
    for kind in [*vars(pb).values()] * 30:
        text = json.dumps(fields(dice, kind.DESCRIPTOR, 0.2), default=bytes.hex).encode()
        for data in (text, damaged(dice, text)):
            try:
                read(kind, data)
            except Failure as failure:
                codes.add(failure.status.code)
    assert codes == {3}


def test_what_clients_write_in_their_own_ways():
    text = b' {"key": "-_8", "rangeEnd": "YQ==\\n", "limit": 1e+15, "revision": null, "new": [1]}'
    expected = pb.RangeRequest(key=b"\xfb\xff", range_end=b"a", limit=10**15)
    assert read(pb.RangeRequest, text) == expected


@pytest.mark.parametrize(
    ("text", "error"),
    [
        (b'{"compare": [{"key": "a b!"}]}', r"request.compare\[0\].key must be a string in base64"),
        (b'{"compare": [{"target": "mod"}]}', "must be one of VERSION, CREATE"),
        (b'{"compare": [{"version": 1e999999999}]}', "must be a 64-bit integer"),
        (b'{"compare": [{"version": 1, "value": ""}]}', "has both version and value"),
        (b'{"success":[{"request_txn":' * 50 + b"{}" + b"}]}" * 50, "nested too deeply"),
        (b"[" * 19_000, "nested too deeply|not valid JSON"),  # Python 3.14 can parse this deep.
        (b"[" + b"{}," * 500_000, "more than 20000 JSON values"),
        (b"9" * 100_000, "a number that is too large"),
    ],
    ids=lambda value: value[:20],
)
def test_errors_say_what_is_wrong(text, error):
    with pytest.raises(Failure, match=error):
        read(pb.TxnRequest, text)
