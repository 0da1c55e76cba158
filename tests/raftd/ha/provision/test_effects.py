"""How a plan would affect the running set, other sets, and the other hosts."""

import pytest

from raftd.ha.base.failure import Failure
from raftd.ha.provision import conflicts, effects, plan
from raftd.workloads.agents import Report
from raftd.workloads.services import Candidate
from raftd.workloads.status import QueueStatus
from tests.raftd.ha.provision.setups import apply, ask, change, elected, running
from tests.raftd.ha.unit_graph import APP, IP, graph

__all__ = ["elected"]


def test_a_lock_that_another_set_holds_is_refused(own):
    made, _ = apply(own, ask("app 192.0.2.10/24"))
    ours, theirs = (
        Candidate("node2", 1, f"{QueueStatus.PART}{n}", 0) for n in (APP, "mail.target")
    )
    for lock in (APP, IP, "raftd-address@192.0.2.10"):
        conflicts.check_locks(made, {lock: [ours, theirs], "other.service": [theirs]})
        with pytest.raises(Failure, match=r"mail\.target on node2 holds the lock of (app|192)"):
            conflicts.check_locks(made, {lock: [theirs]})


def test_only_a_change_that_causes_an_outage_is_refused(own):
    apply(own, ask("app 192.0.2.10/24", http="http://192.0.2.10/"))
    effects.prevent_outage(plan.make(change(grace="600"), running(own)), "still starting")
    for asked, reason in (
        (change(tcp="81"), "would stop"),
        (change(removed=["192.0.2.10"]), "the check needs"),
        (change(fence=True), "without a watchdog"),
    ):
        with pytest.raises(Failure, match=reason):
            effects.prevent_outage(plan.make(asked, running(own)), "refused")


def test_a_new_standby_lists_the_units_that_it_stops_and_how_it_differs_from_the_holder():
    user = "user.service"
    facts = (f"{user} pulls {APP}", f"{user} requires {APP}", f"{user} is active")
    made = plan.make(ask("app"), units := graph(f"{APP} is active", *facts))
    assert effects.stopped(made, units, is_standby=True) == [APP, user]
    holder = Report("running", (APP, IP), in_effect=("ttl = 5s",))
    assert effects.differences(made, units, holder) == [
        f"lacks {IP}",
        "has ttl = 15s instead of 5s",
    ]


@pytest.mark.parametrize("url, count", [("b/health", 0), ("a/helth", 1), ("a/x?s3cret", 0)])
def test_a_check_with_another_path_is_reported_unless_its_url_has_a_query(url, count):
    usual, own = (plan.make(ask("app", http=f"http://{e}"), graph()) for e in ("a/health", url))
    holder = Report(check_digest=effects.check_digest(usual.settings.check))
    assert len(effects.differences(own, graph(), holder)) == count
