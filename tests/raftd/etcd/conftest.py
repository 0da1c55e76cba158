import pytest

from tests.raftd.etcd.desk import desk  # noqa: F401
from tests.raftd.etcd.virtual import served
from tests.raftd.http.conftest import no_unexpected_failures  # noqa: F401


@pytest.fixture
async def port(tmp_path):
    async with served(tmp_path) as made:
        yield made
