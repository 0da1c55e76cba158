"""Sets up what 0.7.0 began to save: preflight results, storage helpers and extra runs of jobs.

On each host, the preflight command fails while /run/unready exists.
"""

import json

from tests.compatibility.upgrade.releases import raftctl, run_python
from tests.support.waiting import wait_until

PREFLIGHT = "test ! -e /run/unready"
SETTINGS = f'preflight = "{PREFLIGHT}"\n'
JOB = "backup"
RUN_JOB = f"once {JOB} --every 20h --overdue 74h -- true"
HELPER = "systemd-fsck@dev-sdb.service"
HELPER_GROUP = f"/system.slice/{HELPER}"
_ADD_FILES = rf"""
from raftd.ha.local import files, settings
from raftd.ha.provision.own_files import OwnFiles
from raftd.ha.systemd import storage
from raftd.ha.systemd.unit_set import SetUnit

files.TOP, settings.DIRECTORY = ".", "etc/raftd/units"
own = OwnFiles("web.service")
own.write(own.settings, {SETTINGS!r})
helper = SetUnit({HELPER!r}, storage.HELPER, group={HELPER_GROUP!r})
files.Files("web.service", ".").save_storage(storage.Storage(guarded=[helper]))
"""


def start_with_failed_preflight(release, agents, cluster):
    """Start all agents. node1 runs the service, and the preflight command fails only on node3."""
    (cluster["node3"].directory / "run/unready").touch()
    agents.start_all(release)
    wait_for_preflights(release, cluster["node1"], "fails", "passes")


def wait_for_preflights(release, node, *results):
    """Wait until the standbys report these results, which must be in alphabetical order."""

    def are_reported():
        lines = raftctl(release, node, "-o json kv range raftd/agents/").splitlines()
        reports = [json.loads(json.loads(line)["value"]) for line in lines]
        reported = [report["preflight"] for report in reports if report.get("preflight")]
        return tuple(sorted(reported)) == results

    wait_until(are_reported, f"the standbys report the preflight results {results}")


def run_job_twice(release, node):
    """Perform a regular run of the job, and then an extra run."""
    raftctl(release, node, RUN_JOB)
    raftctl(release, node, f"jobs {JOB} --rerun")
    raftctl(release, node, RUN_JOB)


def add_files(release, node):
    """Write a generated settings file and the list of storage helpers for web.service."""
    run_python(release, node, "-c", _ADD_FILES)
