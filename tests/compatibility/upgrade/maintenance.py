"""Sets up what 0.6.0 began to save: mutes, check histories, durable settings and remote holds."""

from tests.compatibility.upgrade.health import CHECK
from tests.compatibility.upgrade.releases import NOT_NOW, raftctl
from tests.support.waiting import wait_until

SETTINGS = f'[check]\ncommand = "{CHECK}"\ninterval = 1\ntimeout = 20\ngrace = 1\nfailures = 2\n'


def saved_file(node, suffix):
    """Return the path of a file that the node's agent keeps across a reboot."""
    return node.directory / f"etc/raftd/elected/app.service.{suffix}"


def hold_after_missed_grace(release, agents, cluster):
    """Start all agents. The service never passes its check on node1, and is then held on node2."""
    first, second, third = cluster
    (first.directory / "run/sick").touch()
    agents.start(release, first)
    wait_until(lambda: "within its grace" in first.log, "the grace period expires")
    agents.start(release, second)
    agents.wait_for(release, node2="runs")
    agents.start(release, third)
    agents.wait_for(release, node3="waits")
    raftctl(release, second, "units hold app", repeat_on=NOT_NOW)
    wait_until(saved_file(third, "holder").exists, "node3 has saved the hold")
    wait_until(saved_file(third, "settings").exists, "node3 has saved its settings")


def add_mutes(release, node):
    """Mute one code permanently, and another code for one subject and one day."""
    raftctl(release, node, "mute versions-mixed")
    raftctl(release, node, "mute service-local-data app --for 1d")
