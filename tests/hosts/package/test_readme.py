"""Runs the README's commands on fresh hosts, and compares their output with the page."""

import time

from raftd import __version__
from tests.hosts.package.hosts import Hosts
from tests.hosts.package.pages import README, check_examples, follow, section_of
from tests.hosts.package.probe import ADDRESS, Probe


def test_one_host_grows_into_three_with_a_virtual_ip(system, shared, tmp_path):
    with Hosts.boot(system, shared, tmp_path) as hosts, Probe(hosts) as probe:
        for host in hosts.values():
            host.sh(f"cp /shared/raftd.deb /root/raftd_{__version__}_amd64.deb")
            # Otherwise apt would read the token that `follow` provides for `raftd join`.
            host.write("/etc/apt/apt.conf.d/90test", 'Dpkg::Use-Pty "false";')
        check_examples(hosts["node1"], section_of(README, "One host\n"))
        cluster = section_of(README, "Three hosts and a virtual IP\n")
        follow(cluster, hosts)
        check_examples(hosts["node3"], cluster)

        assert probe.holder() == "node1"
        since = time.monotonic()
        hosts.cut("node1")
        probe.wait_for_takeover(ADDRESS, "node1")
        assert probe.report([ADDRESS], since).doubles == 0
        assert hosts["node3"].until("raftctl kv get greeting") == "hello"
