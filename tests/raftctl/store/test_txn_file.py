"""An error in a transaction file names the field and what is wrong with it."""

import pytest

from raftctl.parsing import txn_file
from raftd.client.values import Compare, Txn
from raftd.varlink.handlers import txn


@pytest.mark.parametrize(
    ("text", "sentence"),
    [
        ('{"then": [{"put": "k", "value": 5}]}', "then[0].value: is 5; expected a string"),
        ('{"then": [{"put": "k"}]}', 'then[0]: "put" needs "value"'),
        ('{"then": [{"put": "k", "vaule": ""}]}', 'field "vaule"; did you mean "value"?'),
        ('{"then": [{"get": "k", "delete": "k"}]}', 'then[0]: has "get", "delete"; use a'),
        ('{"then": [{"get": "k", "value": ""}]}', 'then[0].value: cannot be used with "get"'),
        ('{"then": [{"get": "k", "limit": 1}]}', 'then[0]: "limit" needs "prefix": true'),
        ('{"then": [{"get": "k", "limit": 0}]}', "then[0].limit: is 0; specify 1 or more"),
        ('{"then": [{"get": "k", "prefix": "no"}]}', 'prefix: is "no"; expected true or false'),
        ('{"then": {"get": "k"}}', "then: is an object; expected a list"),
        ('{"then": [{"txn": {"then": [7]}}]}', "then[0].txn.then[0]: is 7; expected an object"),
        ('{"compare": [{"key": "k", "version": "1"}]}', 'version: is "1"; expected an integer'),
        ('{"compare": [{"key": "k", "is": "=="}]}', 'compare[0].is: is "=="; expected one of "="'),
        ('{"compare": [{"key": "k", "absent": false}]}', '"held", "absent": true'),
        ('{"compare": [{"version": 1}]}', 'compare[0]: "key" is missing'),
        ('{"compare": [],\n}', "comma before"),
        ('{"compare": [], "compare": []}', "compare: duplicate field"),
        ('{\n"then":\u00a0[]}', 'line 2 is `"then":<U+00A0>[]}`, with U+00A0 NO-BREAK SPACE'),
    ],
)
def test_an_invalid_file_is_a_usage_error_that_explains_the_problem(
    daemon, raftctl, text, sentence
):
    result = raftctl("kv", "txn", "-", stdin=text.encode())
    assert (result.code, daemon.calls) == (2, [])
    assert sentence in result.err


@pytest.mark.parametrize("code", ["utf-8-sig", "utf-16"])
def test_null_and_false_are_no_fields_but_0_is(tmp_path, code):
    text = (
        '{"compare": [{"key": "k", "value": null, "absent": false, "version": 0}],\r\n"then": null}'
    )
    (tmp_path / "file").write_text(text, code)
    found = txn_file.read(str(tmp_path / "file"), base64=False)
    assert found == Txn([Compare(b"k", version=0)])


def test_a_file_may_have_all_fields_that_the_daemon_takes():
    assert set(txn_file.COMPARE) == set(txn.Compare.__struct_encode_fields__)
    assert set(txn_file.OPERATION) == set(txn.Operation.__struct_encode_fields__)
