"""Each refusal states the limit that applies, even far beyond that limit."""

import pytest

from raftd.api.leases import leases, locks
from raftd.client import Invalid, Put, TooLarge, Txn, calls, limits, lock_keys
from raftd.client.errors import CallError
from raftd.client.protocol import INVALID_PARAMETER, PROTOCOL_ERROR
from raftd.client.refusals import explain
from raftd.config.config import TABLES
from raftd.state_machine.kv import commands, transactions
from raftd.varlink.handlers import node


def test_the_client_states_the_limits_of_the_node():
    assert limits.MAX_LOCK_NAME_BYTES == locks.MAX_NAME_BYTES
    assert limits.MAX_HOLDERS == locks.MAX_HOLDERS
    assert limits.MAX_TTL_MS == leases.MAX_TTL_MS
    assert limits.MAX_REASON == commands.MAX_REASON
    assert limits.MAX_LOG_ENTRIES == node.MAX_COUNT
    assert limits.TOO_DEEP == transactions.TOO_DEEP
    assert TABLES["limits"]["entry_bytes"].check(limits.MAX_ENTRY_BYTES) == limits.MAX_ENTRY_BYTES
    with pytest.raises(ValueError, match="32"):
        TABLES["limits"]["entry_bytes"].check(limits.MAX_ENTRY_BYTES + 1)


@pytest.mark.parametrize(
    ("method", "parameter", "limit"),
    [
        ("Leases.Session", "lock", "1 to 4079 bytes"),
        ("Leases.Session", "holders", "1 to 1000 holders"),
        ("Leases.Close", "reason", "1 to 1000 characters"),
        ("Leases.Grant", "ttl_ms", "315360000000 ms"),
        ("KV.Watch", "after", f"from 0 to {2**63 - 1}"),
        ("KV.Txn", "then[3].lease", f"from 1 to {2**63 - 1}"),
    ],
)
def test_a_rejected_parameter_is_reported_with_its_limit(method, parameter, limit):
    error = CallError(INVALID_PARAMETER, {"parameter": parameter})
    assert limit in str(explain(error, f"io.raftd.{method}"))


def test_an_oversized_call_is_reported_with_the_limit_of_a_write():
    error = CallError(PROTOCOL_ERROR, {"reason": "", "size": 5 << 20, "entry_bytes": 4096})
    failure = explain(error, "io.raftd.KV.Put")
    assert str(failure).endswith("4096 bytes (limits.entry_bytes)")
    assert isinstance(failure, TooLarge)
    assert failure.limit == 4096


def test_deep_nesting_is_invalid_instead_of_exhausting_the_stack():
    operation = Put("k", "v")
    for depth in range(1, 5000):
        operation = Txn([], [operation])
        if depth == limits.MAX_DEPTH:
            assert calls.txn(operation).changes
    with pytest.raises(Invalid, match="at most 8"):
        calls.txn(operation)
    with pytest.raises(Invalid, match="at most 8"):
        lock_keys.checks([operation])
