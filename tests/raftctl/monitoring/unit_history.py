"""`serve`: gives a fake node the history of web.service, for `raftctl explain` and `events`."""

from base64 import b64decode

from raftd.workloads.services import Move, encode
from tests.support import canned

KEY, LOCK = "raftd/services/web.service", "raftd/units/web.service"
FIRST = (KEY, "a", encode(Move("a", "", "first start")))


def serve(daemon, *changes):
    events = [
        {
            "revision": n,
            "time_ms": n * 1000,
            "key": canned.base64(key.encode()),
            "node": node,
            "value": value and canned.base64(value.encode()),
            "lease": 1,
        }
        for n, (key, node, value) in enumerate(changes, 1)
    ]

    def history(asked):
        assert asked["stale"]
        found = [e for e in events[::-1] if b64decode(e["key"]).startswith(b64decode(asked["key"]))]
        return {
            "events": [{"created": 1, "version": 1, "uid": 0} | e for e in found],
            "more": False,
            "trimmed": 0,
        }

    claim = {"lock": canned.base64(LOCK.encode()), "process": canned.base64(b"runs"), "lease": 1}
    claim |= {"token": 1, "before": 0, "since_ms": 0, "uid": 0}
    elected = {"kind": "leader", "time_ms": 5, "term": 1, "leader": "b", "of_a_later_release": 1}
    records = [
        {"node": "b", "events": [elected]},
        {"node": "a", "events": [], "missing": "does not answer"},
    ]
    daemon.answers["History"] = history
    daemon.answers["Range"] = {"items": [], "more": False, "revision": len(events)}
    daemon.answers["Locks"] = {"claims": [claim | {"node": "b"}]}
    daemon.answers["GetEvents"] = {"records": records}
    members = [canned.member("node2") | {"name": "b"}]
    daemon.answers["GetStatus"] = {"status": canned.healthy() | {"members": members}}
