"""The lease of a set with a mount may be closed only while the holder's fence is armed."""

from raftctl.commands.ha.eviction import risk_of_closing
from raftd.workloads import agents


def test_a_mount_needs_an_armed_fence():
    fenced = agents.Report(agents.RUNNING, ("app.service", "srv.mount"), fence=agents.FENCE_ON)
    assert risk_of_closing(fenced, [fenced]) == ""
    for change in ({"fence": ""}, {"fence": agents.UNFENCED}, {"phase": agents.WAITING}):
        holder = fenced._replace(**change)
        assert "srv.mount" in risk_of_closing(holder, [holder, fenced])
