"""Upgrades with what 0.7.0 introduced: preflight commands, and extra runs of jobs."""

import json

from tests.compatibility.upgrade import standbys
from tests.compatibility.upgrade.agents import Agents
from tests.compatibility.upgrade.live.steps import restart
from tests.compatibility.upgrade.releases import CURRENT, V0_7_0, raftctl
from tests.compatibility.upgrade.scenarios import cluster_of
from tests.system.loopback import needs_namespaces


@needs_namespaces
def test_the_preflight_command_still_runs_after_an_upgrade_and_a_rollback():
    with (
        cluster_of(V0_7_0, 3).start() as cluster,
        Agents(cluster, settings=standbys.SETTINGS) as agents,
    ):
        holder, _, standby = cluster
        unready = standby.directory / "run/unready"
        standbys.start_with_failed_preflight(V0_7_0, agents, cluster)
        (standby.directory / "etc/raftd/units/app.toml").write_text("invalid")

        # Each agent must take the command from the settings that the other release has saved.
        unready.unlink()
        agents.reload(CURRENT, standby)
        standbys.wait_for_preflights(V0_7_0, holder, "passes", "passes")
        unready.touch()
        agents.reload(V0_7_0, standby)
        standbys.wait_for_preflights(CURRENT, holder, "fails", "passes")
        assert agents.changes == ["start node1"]


def last_run(release, node):
    return json.loads(raftctl(release, node, "-o json jobs"))


def test_each_release_uses_the_other_releases_permit_for_one_extra_run():
    with cluster_of(V0_7_0, 1).start() as cluster:
        (node,) = cluster
        raftctl(V0_7_0, node, standbys.RUN_JOB)
        regular_run = last_run(V0_7_0, node)
        previous_run = regular_run
        for granting, running in ((V0_7_0, CURRENT), (CURRENT, V0_7_0)):
            restart(cluster, node, running)
            raftctl(granting, node, f"jobs {standbys.JOB} --rerun")
            raftctl(running, node, standbys.RUN_JOB)
            extra_run = last_run(granting, node)
            assert extra_run["started_ms"] > previous_run["started_ms"]
            assert extra_run["due_ms"] == regular_run["due_ms"]
            assert extra_run["overdue_ms"] == regular_run["overdue_ms"]
            raftctl(granting, node, standbys.RUN_JOB)  # The permit has been used.
            assert last_run(running, node)["started_ms"] == extra_run["started_ms"]
            previous_run = extra_run
