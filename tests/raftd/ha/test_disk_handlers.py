"""DRBD's fence-peer handler and the promotion obey the record of the current copies."""

import pytest

from raftd.ha.disk import copy as copies
from raftd.ha.disk.main import main
from raftd.workloads import disk_rules as rules
from raftd.workloads import disks
from tests.raftd.ha.disk_host import ALONE, BOTH, FROZEN, IN_SYNC, KEY, ME, PEER, RECORD, host

__all__ = ["host"]


@pytest.mark.parametrize("current, status", [(BOTH, 4), (ME, 4), (PEER, 1), (None, 1)])
def test_the_handler_resumes_writes_only_after_it_has_recorded_the_peer_as_stale(
    host, current, status
):
    host.arrange(FROZEN, current)
    before = host.store.revision
    assert main(["fence-peer", "shop"]) == status
    assert (host.store.revision > before and host.current == ME) == (status == 4)


@pytest.mark.parametrize("fault", ["quorum", "settings", "record", "other disk", "race", "disk"])
def test_the_handler_exits_with_1_after_any_fault(host, fault):
    host.arrange(FROZEN)
    host.has_quorum = fault != "quorum"
    if fault == "settings":
        copies.write_file(f"{copies.SAVED}/shop.json", "{")
    elif fault in {"record", "other disk"}:
        host.put(KEY, "[" if fault == "record" else disks.encode(RECORD._replace(id="1")))

    def interfere(method):
        if (fault, method) == ("race", "Txn"):
            host.put(KEY, disks.encode(RECORD._replace(current=PEER)))
        elif (fault, method) == ("disk", "Get"):  # DRBD must be examined after this read.
            host.show(FROZEN._replace(disk=rules.DISKLESS))

    host.before_call = interfere
    assert main(["fence-peer", "shop"]) == 1


@pytest.mark.parametrize("change", [{}, {"current": PEER}, {"cluster": "former"}])
def test_a_promotion_fails_if_the_record_has_changed_meanwhile(host, change):
    host.arrange(IN_SYNC)
    changed = disks.encode(RECORD._replace(**change))
    host.before_call = lambda _: host.ran("primary") and host.put(KEY, changed)
    assert main(["promote", "shop"]) == (1 if change else 0)


def test_only_a_current_copy_becomes_primary(host):
    host.arrange(ALONE, PEER)
    assert (main(["promote", "shop"]), host.copy.read_view().primary) == (1, False)
    host.arrange(ALONE, ME)
    assert (main(["promote", "shop"]), host.copy.read_view().primary) == (0, True)
