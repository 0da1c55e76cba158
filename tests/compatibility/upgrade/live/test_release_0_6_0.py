"""Upgrades with what 0.6.0 introduced: mutes, and agents' files that outlast a reboot."""

import json

from tests.compatibility.upgrade import maintenance
from tests.compatibility.upgrade.agents import Agents
from tests.compatibility.upgrade.history import PREVIOUS
from tests.compatibility.upgrade.live.steps import restart
from tests.compatibility.upgrade.releases import CURRENT, attempt, raftctl
from tests.compatibility.upgrade.scenarios import cluster_of
from tests.support.waiting import wait_until
from tests.system.loopback import needs_namespaces


def wait_for_mixed_versions(release, node, *, muted):
    def is_reported():
        doctor = attempt(release, node, "-m", "raftctl", "-o", "json", "doctor")
        findings = json.loads(doctor.stdout)["findings"]
        mixed = [finding for finding in findings if finding["code"] == "versions-mixed"]
        return mixed and mixed[0]["muted"] == muted

    wait_until(is_reported, f"{node.name} reports versions-mixed with muted={muted}")


def test_each_release_applies_and_removes_the_mutes_of_the_other():
    with cluster_of(PREVIOUS, 3).start() as cluster:
        new, old, _ = cluster
        maintenance.add_mutes(PREVIOUS, old)
        restart(cluster, new, CURRENT)
        wait_for_mixed_versions(CURRENT, new, muted=True)
        raftctl(CURRENT, new, "unmute versions-mixed")
        wait_for_mixed_versions(PREVIOUS, old, muted=False)

        assert "ignores mutes" not in raftctl(CURRENT, new, "mute versions-mixed --for 1h")
        wait_for_mixed_versions(PREVIOUS, old, muted=True)
        raftctl(PREVIOUS, old, "unmute versions-mixed")
        wait_for_mixed_versions(CURRENT, new, muted=False)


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
