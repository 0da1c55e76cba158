"""The advice of the finding link-down."""

import pytest

from raftd.node.admin.reports import MemberStatus
from raftd.node.diagnosis import links
from raftd.transport.hosts import TIMED_OUT


def link_down(address, trouble):
    member = MemberStatus("node2", address, voter=True, role="unknown", reachable=False)
    return links.link_down("node1", member, trouble, "node2 is running")


@pytest.mark.parametrize("trouble", ["", TIMED_OUT, "connection refused"])
def test_a_failure_without_a_known_remedy_leads_to_the_firewall(trouble):
    finding = link_down("tls+tcp://192.0.2.2:7002", trouble)
    assert finding.cause.endswith("no firewall blocks port 7002")
    assert (finding.command, finding.host) == ("ping -c 3 192.0.2.2", "node1")


def test_a_unix_socket_has_no_firewall():
    finding = link_down("ipc:///run/node2", "")
    assert "firewall" not in finding.cause
    assert finding.command == "journalctl -e -u raftd@node1"
