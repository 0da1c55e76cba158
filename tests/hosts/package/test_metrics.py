"""Metrics and `raftctl top` work with the package's libraries, in the sandbox of the unit."""

import sys

from tests.raftd.metrics.reading import parse
from tests.support.waiting import wait_until

CONFIGURATION = '[members]\nnode1 = ""\n[metrics]\nlisten = "127.0.0.1:9723"\n'
CLIENT = """
from http.client import HTTPConnection
connection = HTTPConnection("127.0.0.1:9723")
connection.request("GET", "/metrics")
print(connection.getresponse().read().decode())
"""


def test_the_metrics_port_and_commands_work_and_the_monitoring_files_are_installed(host):
    host.write("/etc/raftd/node1.toml", CONFIGURATION)
    host.run("systemctl", "start", "raftd@node1")
    host.sh("raftctl once --every 1h report -- true")

    def whole(read, *command):
        """The node leaves out what it cannot find out within a second."""

        def look():
            found = parse(read(*command))
            return {"job_period_seconds report", "data_bytes state"} <= found.keys() and found

        return wait_until(look, "the metrics have the job and the size of the state")

    from_port = whole(host.in_network, sys.executable, "-c", CLIENT)
    for found in (from_port, whole(host.until, "raftctl metrics")):
        assert found["job_period_seconds report"] == 3600
        assert found["process_resident_memory_bytes"] > 0
        assert found["data_bytes state"] > 0
    keys = "{ timeout 60 sh -c 'until grep -qs MEMBER /tmp/top; do sleep 0.1; done'; echo q; }"
    assert "fsync p99" in host.sh(f"{keys} | TERM=xterm script -qefc 'raftctl top' /tmp/top")
    host.sh("cd /usr/share/raftd && test -s prometheus-alerts.yml -a -s grafana-dashboard.json")
