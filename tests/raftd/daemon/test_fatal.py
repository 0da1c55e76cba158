"""The exit status of a node after a fatal error."""

import re
from errno import EDQUOT, EIO, ENOSPC
from pathlib import Path

import pytest

from raftd.daemon.daemon import PAUSE_WITHOUT_SPACE
from raftd.daemon.fatal import cause_of, explain
from raftd.state_machine.features import NotSupported
from raftd.state_machine.state_machine import StateLost
from raftd.storage.disk import DiskFull, StorageFailed
from tests.support.paths import REPOSITORY


@pytest.mark.parametrize(
    ("error", "status"),
    [(StorageFailed("sync", Path("log"), EIO), 74), (NotSupported("format 99"), 65)],
    ids=["failed-sync", "unknown-format"],
)
def test_the_error_of_a_task_determines_the_exit_status(error, status):
    assert explain(cause_of(ExceptionGroup("tasks", [RuntimeError(), error]))) == status


@pytest.mark.parametrize("number", [ENOSPC, EDQUOT])
def test_every_error_that_a_lack_of_space_causes_lets_systemd_try_again(number):
    lost = StateLost(EIO, "cannot sync the state", "kv.db")
    lost.__cause__ = OSError(number, "no space")
    halfway = StorageFailed("write to", Path("log"), number)
    for error in (lost, halfway, OSError(number, "no space", "file")):
        cause = cause_of(ExceptionGroup("tasks", [error]))
        assert isinstance(cause, DiskFull)
        assert explain(cause) == 75
        assert ("raise the quota" in str(cause)) == (number == EDQUOT)


def test_starts_on_a_full_disk_never_reach_the_limit_of_the_unit():
    unit = dict(re.findall(r"(?m)^(\w+)=(.*)", (REPOSITORY / "debian/raftd@.service").read_text()))
    assert "75" not in unit["RestartPreventExitStatus"].split()
    period_s = PAUSE_WITHOUT_SPACE + int(unit["RestartSec"].removesuffix("ms")) / 1000
    assert int(unit["StartLimitIntervalSec"]) / period_s + 1 < int(unit["StartLimitBurst"])
