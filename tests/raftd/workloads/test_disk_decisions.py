"""One example for each decision that the slow search in test_disk_rules.py shows to be needed."""

from functools import partial

import pytest

from raftd.workloads import disk_rules as rules
from raftd.workloads.disk_rules import ALLOW, GO_ALONE, MISSING, REFUSE, Listing, Repair, View

BOTH, PEER = Listing(me=True, peer=True), Listing(me=False, peer=True)
ME = Listing(me=True, peer=False)
ALONE = View(rules.CONNECTING, disk=rules.UP_TO_DATE)
IN_SYNC = View(rules.CONNECTED, disk=rules.UP_TO_DATE, peer_disk=rules.UP_TO_DATE)
SOURCE = IN_SYNC._replace(primary=True, peer_disk=rules.INCONSISTENT)
TARGET = IN_SYNC._replace(disk=rules.INCONSISTENT)
INTACT = ALONE._replace(disk=rules.CONSISTENT, intact=True)
LEAVING = ALONE._replace(peer_disk=rules.UP_TO_DATE)
"""The link is down, but DRBD still shows the peer's last state."""
after_first_promotion = partial(rules.after_promotion, was_missing=True)
CASES = {
    "consistent-disk": (rules.fence_peer, BOTH, ALONE._replace(disk=rules.CONSISTENT), REFUSE),
    "listed-source": (rules.before_resync, BOTH, SOURCE, GO_ALONE),
    "unlisted-source": (rules.before_resync, PEER, SOURCE, REFUSE),
    "promotion-alone": (rules.before_promotion, BOTH, ALONE, GO_ALONE),
    "promotion-without-record": (rules.before_promotion, MISSING, ALONE, REFUSE),
    "resync-target": (rules.relist, PEER, IN_SYNC, ALLOW),
    "connected-handler": (rules.fence_peer, BOTH, IN_SYNC, REFUSE),
    "intact-disk": (rules.fence_peer, BOTH, INTACT, GO_ALONE),
    "outdated-disk": (rules.fence_peer, BOTH, INTACT._replace(disk=rules.OUTDATED), REFUSE),
    "bad-source": (rules.before_resync, BOTH, TARGET, REFUSE),
    "unlisted-secondary-source": (rules.before_resync, PEER, IN_SYNC, ALLOW),
    "promotion-in-sync": (rules.before_promotion, BOTH, IN_SYNC, ALLOW),
    "promotion-after-link-loss": (rules.before_promotion, BOTH, LEAVING, GO_ALONE),
    "confirmable-promotion": (rules.before_promotion, MISSING, IN_SYNC, ALLOW),
    "bad-disk-without-record": (rules.before_promotion, MISSING, TARGET, REFUSE),
    "primary-without-record": (rules.before_promotion, MISSING, SOURCE, REFUSE),
    "first-record": (after_first_promotion, MISSING, SOURCE, GO_ALONE),
    "first-record-alone": (after_first_promotion, MISSING, ALONE, REFUSE),
    "first-record-of-bad-disk": (after_first_promotion, MISSING, TARGET, REFUSE),
    "record-appears": (after_first_promotion, PEER, SOURCE, REFUSE),
    "record-disappears": (rules.after_promotion, MISSING, SOURCE, REFUSE),
    "unchanged-list": (rules.relist, BOTH, IN_SYNC, ALLOW),
    "resync-done": (rules.relist, ME, IN_SYNC, (True, BOTH)),
    "own-disk-failed": (rules.relist, BOTH, TARGET, (True, PEER)),
    "both-disks-failed": (rules.relist, BOTH, TARGET._replace(peer_disk=rules.DISKLESS), ALLOW),
    "peer-unknown": (rules.relist, BOTH, ALONE._replace(primary=True), ALLOW),
    "secondary-after-link-loss": (rules.relist, BOTH, LEAVING, ALLOW),
    "primary-after-link-loss": (rules.relist, BOTH, LEAVING._replace(primary=True), GO_ALONE),
}


@pytest.mark.parametrize("name", CASES)
def test_a_rule_decides_as_the_model_of_drbd_requires(name):
    rule, listing, view, expected = CASES[name]
    assert rule(listing, view) == expected


DISKLESS = IN_SYNC._replace(disk=rules.DISKLESS)
FROZEN = ALONE._replace(primary=True, frozen=True)
REPAIRS = {
    "healthy": (BOTH, IN_SYNC._replace(primary=True), None),
    "down": (None, View(), Repair.ATTACH),
    "standalone": (BOTH, ALONE._replace(link=rules.STANDALONE), Repair.CONNECT),
    "standalone-without-store": (None, ALONE._replace(link=rules.STANDALONE), None),
    "diskless": (PEER, DISKLESS, Repair.TAKE_DOWN),
    "diskless-primary": (PEER, DISKLESS._replace(primary=True), None),
    "diskless-with-unlisted-peer": (ME, DISKLESS, None),
    "diskless-without-store": (None, DISKLESS, None),
    "diskless-alone": (ME, ALONE._replace(disk=rules.DISKLESS), Repair.TAKE_DOWN),
    "overruled-primary": (PEER, ALONE._replace(primary=True), Repair.STOP),
    "unlisted-connected-primary": (PEER, IN_SYNC._replace(primary=True), None),
    "unlisted-secondary": (PEER, ALONE, None),
    "primary-after-restore": (MISSING, ALONE._replace(primary=True), None),
    "listed-primary": (ME, ALONE._replace(primary=True), None),
    "frozen": (BOTH, FROZEN, Repair.FENCE_AGAIN),
    "frozen-unlisted": (PEER, FROZEN, Repair.ABANDON),
    "frozen-without-store": (None, FROZEN, None),
    "frozen-diskless": (None, FROZEN._replace(disk=rules.DISKLESS), Repair.ABANDON),
    "frozen-connected": (PEER, FROZEN._replace(link=rules.CONNECTED), None),
}


@pytest.mark.parametrize(("listing", "view", "expected"), REPAIRS.values(), ids=REPAIRS)
def test_each_state_has_its_repair(listing, view, expected):
    assert rules.repair(listing, view, must_stop=False) is expected
    assert rules.repair(listing, view, must_stop=True) is (
        Repair.ABANDON if view.frozen else expected
    )
