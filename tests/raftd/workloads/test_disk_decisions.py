"""One example for each decision that the slow search in test_disk_rules.py shows to be needed."""

import pytest

from raftd.workloads import disk_rules as rules
from raftd.workloads.disk_rules import ALLOW, GO_ALONE, MISSING, REFUSE, Listing, View

BOTH, PEER = Listing(me=True, peer=True), Listing(me=False, peer=True)
ALONE = View(rules.CONNECTING, disk=rules.UP_TO_DATE)
IN_SYNC = View(rules.CONNECTED, disk=rules.UP_TO_DATE, peer_disk=rules.UP_TO_DATE)
SOURCE = IN_SYNC._replace(primary=True, peer_disk=rules.INCONSISTENT)
CASES = {
    "consistent-disk": (rules.fence_peer, BOTH, ALONE._replace(disk=rules.CONSISTENT), REFUSE),
    "listed-source": (rules.before_resync, BOTH, SOURCE, GO_ALONE),
    "unlisted-source": (rules.before_resync, PEER, SOURCE, REFUSE),
    "promotion-alone": (rules.before_promotion, BOTH, ALONE, GO_ALONE),
    "promotion-without-record": (rules.before_promotion, MISSING, ALONE, REFUSE),
    "resync-target": (rules.relist, PEER, IN_SYNC, ALLOW),
}


@pytest.mark.parametrize("name", CASES)
def test_a_rule_decides_as_the_model_of_drbd_requires(name):
    rule, listing, view, expected = CASES[name]
    assert rule(listing, view) == expected
