"""The exit status of a node after a fatal error."""

from errno import EIO
from pathlib import Path

import pytest

from raftd.daemon.fatal import cause_of, explain
from raftd.state_machine.features import NotSupported
from raftd.storage.disk import StorageFailed


@pytest.mark.parametrize(
    ("error", "status"),
    [(StorageFailed("sync", Path("log"), EIO), 74), (NotSupported("format 99"), 65)],
    ids=["failed-sync", "unknown-format"],
)
def test_the_error_of_a_task_determines_the_exit_status(error, status):
    assert explain(cause_of(ExceptionGroup("tasks", [RuntimeError(), error]))) == status
