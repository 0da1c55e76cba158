"""Counting crashes while the journal cannot always be read."""

import json
from types import SimpleNamespace

from raftd.ha.local.crashes import FAILED, RESTARTED, SETTLE_S, Crashes
from raftd.ha.local.settings import CrashLimit
from tests.raftd.ha.agent.elections_host import FakeProbe


def test_known_crashes_still_count_after_a_journal_query_fails():
    entries = [{"MESSAGE_ID": m, "INVOCATION_ID": run} for m in (FAILED, RESTARTED) for run in "ab"]
    queries = [FakeProbe(0, "\n".join(map(json.dumps, entries))), FakeProbe(1)]
    host = SimpleNamespace(time=0.0, now=lambda: host.time, fork=lambda _: queries.pop(0))
    crashes = Crashes(CrashLimit(2, 300), host)
    for invocation in "acccddd":
        crashes.poll(["app.service"], [invocation])
        host.time += SETTLE_S
    assert not queries
    assert "2 or more crashes" in crashes.failure
