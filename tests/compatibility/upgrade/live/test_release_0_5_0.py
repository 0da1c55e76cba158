"""Upgrades with what 0.5.0 introduced: checks and notifications that outlast an agent's process."""

import json

from tests.compatibility.upgrade import health
from tests.compatibility.upgrade.agents import Agents
from tests.compatibility.upgrade.history import PREVIOUS
from tests.compatibility.upgrade.releases import CURRENT, raftctl
from tests.compatibility.upgrade.scenarios import cluster_of
from tests.support.waiting import wait_until
from tests.system.loopback import needs_namespaces


@needs_namespaces
def test_an_upgrade_and_a_rollback_keep_the_back_off_the_check_and_the_notifications():
    with (
        cluster_of(PREVIOUS, 3).start() as cluster,
        Agents(cluster, settings=health.settings(failures=1000)) as agents,
    ):
        broken, holder, _ = cluster
        run = holder.directory / "run"

        def check_state():
            return json.loads((run / "raftd-elect/app.service.check").read_text())

        health.start_with_broken_host(PREVIOUS, agents, cluster)
        back_off = agents.reload(CURRENT, broken)
        assert back_off["is_broken"]
        assert agents.reload(PREVIOUS, broken).items() >= back_off.items()
        health.wait_until_broken(CURRENT, broken)

        (run / "sick").touch()
        wait_until(lambda: check_state()["failures"], "a probe fails")
        settings = holder.directory / "etc/raftd/units/app.toml"
        settings.write_text("invalid")  # Each agent must use the saved settings.
        for release in (CURRENT, PREVIOUS):
            before = check_state()
            agents.reload(release, holder)
            health.assert_continues(check_state, before, "failures")
        assert agents.changes == ["start node2"]

        settings.write_text(health.settings(failures=2))
        agents.reload(CURRENT, holder)
        agents.wait_for(PREVIOUS, node2="waits", node3="runs")
        wait_until(lambda: "stop" in (run / "events").read_text(), "the notify command runs")
        assert (run / "events").read_text().split() == ["start", "stop"]
        assert "node2" in raftctl(PREVIOUS, holder, "kv range raftd/flaps/app.service/")
