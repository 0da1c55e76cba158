"""Offline upgrades, in which all nodes stop before the first one runs the current release."""

from random import Random

import pytest

from tests.compatibility.upgrade.history import V0_1_0A, V0_1_0B, V0_3_0, V0_6_0
from tests.compatibility.upgrade.live.checks import wait_until_equal
from tests.compatibility.upgrade.live.steps import encrypted, upgrade_offline
from tests.compatibility.upgrade.releases import CURRENT, LEVELS, marked_long
from tests.compatibility.upgrade.scenarios import keys_of, wait_for_level, write


@pytest.mark.parametrize("release", [V0_1_0A, *marked_long(V0_1_0B, V0_3_0, V0_6_0)])
def test_a_cluster_keeps_its_keys_and_certificates(release):
    with encrypted(release) as cluster:
        first = cluster["node1"]
        wait_for_level(release, first)
        write(release, first, Random(1))
        keys = keys_of(first)
        if LEVELS[release] == LEVELS[CURRENT]:
            wait_until_equal(cluster)  # The nodes hash their tables only once for each level.
        upgrade_offline(cluster)
        wait_until_equal(cluster)
        for node in cluster:
            assert keys_of(node) == keys
        cluster.wait_until_writable(first)
