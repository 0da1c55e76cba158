"""The calls with which a watch checks that a node still has its history, and their verdicts."""

from types import SimpleNamespace

import pytest

from raftd.client.continuity import Continuity
from raftd.client.errors import CallError
from raftd.client.refusals import explain

REVISION = 20
FOUND = None
FUTURE = explain(CallError("io.raftd.KV.Refused", {"code": "future-revision", "reason": ""}), "Get")
TRIMMED = explain(CallError("io.raftd.KV.Trimmed", {"first": 30}), "Get")
REFUSED = explain(CallError("io.raftd.KV.Refused", {"reason": "no"}), "Get")


def newest(revision, time_ms=500, trimmed=0):
    events = [{"revision": revision, "time_ms": time_ms}] if revision else []
    return {"events": events, "trimmed": trimmed}


def following():
    """Return the check of a watch whose last change was at revision 11."""
    continuity = Continuity("k", prefix=False)
    continuity.followed(SimpleNamespace(revision=11, events=[SimpleNamespace(time_ms=500)]))
    continuity.followed(SimpleNamespace(revision=REVISION, events=[]))
    return continuity


def check(continuity, *responses):
    """Answer exactly these calls, and return whether each call was stale."""
    continuity.start()
    are_stale = []
    for response in responses:
        call = continuity.next_call(REVISION)
        are_stale.append(bool(call.parameters.get("stale")))
        assert isinstance(response, Exception) or (response is FOUND) == call.method.endswith("Get")
        if isinstance(response, Exception):
            continuity.refused(response)
        else:
            continuity.take(response and call.answer(response))
    assert continuity.next_call(REVISION) is None
    return are_stale


@pytest.mark.parametrize(
    "responses, went_back",
    [
        ([FOUND, newest(11)], False),
        ([FOUND, newest(11, time_ms=501)], True),
        ([FOUND, newest(0)], True),
        ([FOUND, newest(15, trimmed=12)], True),
        ([TRIMMED, newest(0, trimmed=11)], False),
        ([FOUND, TRIMMED], False),
        ([FOUND, FUTURE], False),
        ([REFUSED], False),
        ([FUTURE, FOUND, newest(11)], False),
        ([FUTURE, REFUSED], False),
        ([FUTURE, FUTURE], True),
    ],
)
def test_only_evidence_shows_that_the_history_went_back(responses, went_back):
    continuity = following()
    are_stale = check(continuity, *responses)
    assert continuity.went_back == went_back
    assert are_stale.count(False) == (responses[0] is FUTURE)
    check(continuity, FUTURE, FOUND, REFUSED)
    assert not continuity.went_back


def test_a_watch_waits_for_a_future_revision_only_until_a_node_has_had_it():
    continuity = Continuity("k", prefix=False)
    continuity.start()
    assert continuity.next_call(0) is None
    check(continuity, FUTURE)
    check(continuity, FOUND, newest(11))
    check(continuity, FUTURE, FUTURE)
    assert continuity.went_back
    check(continuity, FOUND, newest(11))
    assert not continuity.went_back
    check(continuity, FOUND, newest(12))
    assert continuity.went_back


def test_a_read_of_the_keys_proves_the_revision_and_replaces_the_known_change():
    for continuity in (Continuity("k", prefix=False), following()):
        continuity.read_keys()
        check(continuity, FUTURE, FOUND, newest(15))
        assert not continuity.went_back
