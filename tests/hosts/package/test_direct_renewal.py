"""Elected units keep running while their holder reaches a majority, without a leader or a disk."""

from __future__ import annotations

import pytest

from tests.hosts.package import failover_scenarios as scenarios
from tests.hosts.package.failover_lab import RAFTD, Lab

ADDRESS = RAFTD._replace(settings='ttl = "6s"\n')
"""The default would let the address move when the test machine stalls."""
FAULT_S = 20
"""Longer than the service's TTL, and than the timeout of raftd's watchdog."""


@pytest.mark.long
def test_frozen_disks_and_a_partition_from_the_leader_stop_nothing(installed, shared, tmp_path):
    with Lab.boot(installed, shared, tmp_path, [ADDRESS], disks=True) as lab:
        lab.start_service()
        for fault in (scenarios.frozen_disks, scenarios.link_cut):
            reports, service_kept_running = fault(lab, FAULT_S)
            journal = lab.hosts["node1"].journal()
            assert not reports[ADDRESS].is_disturbed, f"{fault.__name__}: {reports}\n{journal}"
            assert service_kept_running, f"{fault.__name__}\n{journal}"
