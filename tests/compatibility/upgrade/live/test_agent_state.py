"""An agent's state and saved settings survive an upgrade and a rollback."""

import json

from tests.compatibility.upgrade import health, maintenance, standbys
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


@needs_namespaces
def test_an_upgrade_and_a_rollback_keep_the_saved_settings_and_the_record_of_a_hold():
    with (
        cluster_of(PREVIOUS, 3).start() as cluster,
        Agents(cluster, settings=maintenance.SETTINGS) as agents,
    ):
        _, holder, standby = cluster
        maintenance.hold_after_missed_grace(PREVIOUS, agents, cluster)
        changes = agents.changes
        hold_file = maintenance.saved_file(standby, "holder")
        hold_record = hold_file.read_text()
        settings_in_use = standby.directory / "run/raftd-elect/app.service.settings"
        valid_settings = json.loads(settings_in_use.read_text())

        (standby.directory / "etc/raftd/units/app.toml").write_text("invalid")
        for release in (CURRENT, PREVIOUS, CURRENT):
            settings_in_use.unlink()  # As after a reboot, only the copy in /etc remains.
            agents.start(release, standby)
            assert json.loads(settings_in_use.read_text()) == valid_settings
            assert hold_file.read_text() == hold_record

        raftctl(PREVIOUS, holder, "units resume app")
        wait_until(lambda: not hold_file.exists(), "the new agent sees that the hold has ended")
        agents.wait_for(CURRENT, node2="runs", node3="waits")
        assert agents.changes == changes


@needs_namespaces
def test_the_preflight_command_still_runs_after_an_upgrade_and_a_rollback():
    with (
        cluster_of(PREVIOUS, 3).start() as cluster,
        Agents(cluster, settings=standbys.SETTINGS) as agents,
    ):
        holder, _, standby = cluster
        unready = standby.directory / "run/unready"
        standbys.start_with_failed_preflight(PREVIOUS, agents, cluster)
        (standby.directory / "etc/raftd/units/app.toml").write_text("invalid")

        # Each agent must take the command from the settings that the other release has saved.
        unready.unlink()
        agents.reload(CURRENT, standby)
        standbys.wait_for_preflights(PREVIOUS, holder, "passes", "passes")
        unready.touch()
        agents.reload(PREVIOUS, standby)
        standbys.wait_for_preflights(CURRENT, holder, "fails", "passes")
        assert agents.changes == ["start node1"]
