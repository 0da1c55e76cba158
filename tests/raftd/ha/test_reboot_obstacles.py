"""The rules that keep `raftctl restart` and `raftctl reboot` from causing an outage."""

from types import SimpleNamespace

import pytest

from raftd.ha.base.failure import Failure
from raftd.ha.cluster import survey
from raftd.ha.jobs import history
from raftd.ha.reboot import comeback, work
from raftd.workloads.keys import STOPS
from raftd.workloads.services import Candidate
from tests.support import canned
from tests.support.key_store import KeyStore

HOST = SimpleNamespace(
    inhibitors=lambda: None, busy_services=list, start_obstacle=lambda _node, at_boot: None
)


def test_a_disabled_unit_prevents_a_reboot_but_not_a_restart():
    found = canned.finding("unit-not-enabled", "node1", "the cause", command="the command")
    status = canned.healthy() | {"findings": [found | {"blocks_reboot": True, "muted": True}]}
    comeback.check(canned.decoded(status), HOST, reboots=False)
    with pytest.raises(Failure, match=r"the cause.*the command"):
        comeback.check(canned.decoded(status), HOST, reboots=True)


def test_a_reboot_waits_for_a_service_that_may_need_the_host(monkeypatch):
    queue = [Candidate("node2", 2, "has failed", 0), Candidate("node1", 1, "waits", 0)]
    monkeypatch.setattr(survey, "units", lambda _: {"a.service": queue})
    monkeypatch.setattr(history, "names", lambda _: [])
    store = KeyStore()
    waits = [any(work.unfinished(store, HOST, f"node{n}")) for n in (1, 2, 3)]
    assert waits == [True, False, False]
    store.set(f"{STOPS}a.service", "{}")
    assert not any(work.unfinished(store, HOST, "node1")), "a stopped set needs no host"
