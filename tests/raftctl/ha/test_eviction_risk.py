"""The lease of a holder may be closed only if the standbys need not wait for its release."""

import pytest

from raftctl.commands.ha.eviction import risk_of_closing
from raftd.workloads import agents
from raftd.workloads.set_records import CONTAINERS, Needs

UNITS = ("app.service", "srv.mount")


@pytest.mark.parametrize(
    "fields", [{"machine": "1", "hazards": ("srv.mount",)}, {}], ids=["new", "old"]
)
def test_a_shared_disk_needs_an_armed_fence(fields):
    fenced = agents.Report(agents.RUNNING, UNITS, fence=agents.FENCE_ON, **fields)
    assert risk_of_closing(fenced, [fenced], Needs()) == ""
    for change in ({"fence": ""}, {"fence": agents.UNFENCED}, {"phase": agents.WAITING}):
        holder = fenced._replace(**change)
        assert "srv.mount" in risk_of_closing(holder, [holder, fenced], Needs())


def test_a_network_mount_or_a_replicated_disk_is_no_risk():
    holder = agents.Report(agents.RUNNING, UNITS, mounts=("srv.mount",), machine="1")
    assert risk_of_closing(holder, [holder], Needs()) == ""


def test_each_kind_of_risk_must_be_accepted_separately():
    holder = agents.Report(agents.RUNNING, UNITS, machine="1", hazards=(CONTAINERS, "srv.mount"))
    disk_accepted = Needs(accepted=("unfenced-disk",))
    assert risk_of_closing(holder, [holder], disk_accepted).endswith("use its containers")
    assert not risk_of_closing(holder, [holder], disk_accepted.accepting(["unprotected-container"]))
