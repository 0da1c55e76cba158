"""These tests fetch programs, so only `make test-clients` collects them."""

import os

import pytest

from tests.raftd.etcd.clients import with_ports
from tests.support.daemons.cluster import Cluster

collect_ignore_glob = [] if os.environ.get("RAFTD_TEST_CLIENTS") else ["test_*.py"]


@pytest.fixture(scope="module")
def cluster():
    with with_ports(Cluster(3)) as made:
        yield made.start()
