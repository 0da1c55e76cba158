"""Each condition under which a voter counts as a spare, decided from the members' reports."""

import pytest
from msgspec.structs import replace

from raftd.node.admin import spares
from raftd.node.admin.reports import NodeReport, PeerReport, Vitals
from raftd.raft.state import Settings

BEHIND = "has not caught up with the log"
UNHEARD = "does not respond to the leader"


class Reports:
    """A healthy cluster that n1 leads. Its log has the entries 50 to 100, and 90 is due."""

    def __init__(self, count=3):
        names = tuple(f"n{number}" for number in range(1, count + 1))
        self.nodes = {
            name: NodeReport(name, "", "", 1, "n1", 0, 50, 100, 100, 100, 49, 0, 60_000, True)
            for name in names
        }
        self.peers = {name: PeerReport(name, 100, 10) for name in names[1:]}
        self.change("n1", voters=names, due_index=90)

    def change(self, name, **fields):
        self.nodes[name] = replace(self.nodes[name], **fields)

    def change_peer(self, name, **fields):
        self.peers[name] = replace(self.peers[name], **fields)

    def break_links(self, source, *targets):
        self.change(source, vitals=Vitals(troubles=dict.fromkeys(targets, "timed out")))

    def spares(self):
        leader = replace(self.nodes["n1"], peers=tuple(self.peers.values()))
        return spares.SpareVoters(leader, self.nodes, Settings())

    def verdict(self):
        voters = self.spares()
        return voters.failures_tolerated, voters.needed()


@pytest.mark.parametrize(
    ("own_view", "leaders_view", "reason"),
    [
        ({}, {}, None),
        ({}, {"refused": "wiped"}, "is refused by the leader"),
        ({"problem": "disk full"}, {}, "has a problem (disk full)"),
        ({"data_lost": True}, {}, spares.DATA_LOST),
        ({"is_disk_full": True}, {}, spares.DISK_FULL),
        ({}, {"last_contact_ms": 3000}, None),
        ({}, {"last_contact_ms": None}, None),
        ({}, {"last_contact_ms": 3001}, UNHEARD),
        ({"leader": None}, {"match_index": 0}, "has not heard from the leader"),
        ({"leader": None}, {}, None),
        ({"commit_index": 90}, {"match_index": 0}, None),
        ({"commit_index": 0}, {"match_index": 90}, None),
        ({"commit_index": 89}, {"match_index": 89}, BEHIND),
        ({"last_index": 49}, {"match_index": 0}, BEHIND),
        ({"last_index": 48}, {"match_index": 0}, "needs a snapshot to catch up"),
    ],
)
def test_a_follower_counts_only_if_it_could_commit_the_next_write(own_view, leaders_view, reason):
    reports = Reports()
    reports.change("n3", **own_view)
    reports.change_peer("n3", **leaders_view)
    assert reports.spares().excluded == ({"n3": reason} if reason else {})
    assert reports.verdict() == ((0, {"n1", "n2"}) if reason else (1, set()))


def test_a_voter_that_the_leader_does_not_track_is_no_spare():
    reports = Reports()
    del reports.peers["n3"]
    assert reports.spares().excluded == {"n3": UNHEARD}


def test_a_leader_that_has_not_saved_the_due_entries_is_no_spare():
    reports = Reports()
    reports.change("n1", last_index=89)
    assert reports.spares().excluded == {"n1": BEHIND}
    assert reports.verdict() == (0, {"n2", "n3"})


def test_the_commit_index_is_due_if_the_leader_reports_no_history():
    reports = Reports()
    reports.change("n1", due_index=None)
    reports.change("n3", commit_index=99)
    reports.change_peer("n3", match_index=99)
    assert reports.spares().excluded == {"n3": BEHIND}


@pytest.mark.parametrize(
    ("leaders_view", "is_running"),
    [({}, True), ({"last_contact_ms": 9000}, False), ({"refused": "wiped"}, False)],
)
def test_without_a_majority_of_spares_no_running_voter_may_stop(leaders_view, is_running):
    reports = Reports()
    reports.change("n2", problem="disk full")
    del reports.nodes["n3"]
    reports.change_peer("n3", **leaders_view)
    assert reports.verdict() == (0, {"n1", "n2", "n3"} if is_running else {"n1", "n2"})


def test_each_half_of_a_joint_configuration_needs_a_spare():
    reports = Reports(5)
    assert reports.verdict() == (2, set())
    reports.change("n1", voters=("n1", "n2", "n3"), outgoing_voters=("n3", "n4", "n5"))
    assert reports.verdict() == (1, set())
    del reports.nodes["n5"]
    assert reports.spares().excluded == {"n5": spares.SILENT}
    assert reports.verdict() == (0, {"n3", "n4"})


def test_a_broken_link_between_followers_matters_only_without_the_leader():
    reports = Reports()
    reports.break_links("n2", "n1", "n3")
    assert reports.spares().broken_links == [("n2", "n3")]
    assert reports.verdict() == (0, {"n1"})


def test_one_follower_with_many_broken_links_costs_one_failure():
    reports = Reports(5)
    for source in ("n2", "n3", "n4"):
        reports.break_links(source, "n5")
    assert reports.verdict() == (1, set())
    reports.break_links("n2", "n3", "n5")
    assert reports.verdict() == (0, {"n1"})


@pytest.mark.parametrize("target", [{"uptime_ms": 2999}, {"is_disk_full": True}])
def test_a_link_to_a_follower_that_has_just_started_or_is_no_spare_is_ignored(target):
    reports = Reports(5)
    reports.break_links("n2", "n3", "n4")
    reports.change("n3", **target)
    assert reports.spares().broken_links == [("n2", "n4")]
