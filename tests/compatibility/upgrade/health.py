"""Sets up what the hosts of 0.5.0 began to save: checks, notifications and generated unit files.

On each host, the check fails while /run/sick exists. The notify command appends its event to
/run/events, and fails while /run/notify-fails exists.
"""

from tests.compatibility.upgrade.releases import raftctl, run_python
from tests.support.waiting import wait_until

CHECK = "test ! -e /run/sick"
_ADD_UNIT_FILES = r"""
from raftd.ha.local import files, settings
from raftd.ha.provision.own_files import OwnFiles

files.TOP, settings.DIRECTORY = ".", "etc/raftd/units"
own = OwnFiles("web.service")
own.write(own.settings, 'ttl = "9s"\n')
own.write(own.drop_in("web.service"), "[Unit]\nRequiresMountsFor=/srv/shop\n")
"""


def settings(failures):
    """Return a settings file. An agent that loses its check's state ignores failures for 1 hour."""
    return (
        'notify = "echo $RAFTD_EVENT >>/run/events; test ! -e /run/notify-fails"\n'
        f'[check]\ncommand = "{CHECK}"\ninterval = 1\ntimeout = 20\ngrace = "1h"\n'
        f"failures = {failures}\n"
    )


def start_with_broken_host(release, agents, cluster):
    """Start all agents. The service fails to start on node1, and then runs on node2."""
    first, second, third = cluster
    (first.directory / "run/broken").touch()
    agents.start(release, first)
    wait_until(lambda: "not retrying" in first.log, "the start fails")
    for node, state in ((second, "runs"), (third, "waits")):
        agents.start(release, node)
        agents.wait_for(release, **{node.name: state})
    wait_until_broken(release, first)


def wait_until_broken(release, node):
    wait_until(lambda: "is broken" in raftctl(release, node, "-o json units"), "a host is broken")


def add_unit_files(release, node):
    """Write two files for web.service with the code of `raftctl units add`."""
    run_python(release, node, "-c", _ADD_UNIT_FILES)


def assert_continues(read_state, before, counter):
    """Wait for the next probe, and check that it has continued the saved state `before`."""
    probed_at = read_state()["probed_at"]
    wait_until(lambda: read_state()["probed_at"] > probed_at, "the new agent runs a probe")
    after = read_state()
    assert after[counter] > before[counter], (before, after)
    for name in ("began_at", "passed_at", "failure"):
        assert after[name] == before[name], (before, after)
