"""Compact erases the history only if it is `physical`, which Kubernetes never requests."""

import pytest

from raftd.api.base.access import DAEMON


@pytest.mark.parametrize("physical", [False, True])
async def test_only_a_physical_compaction_erases_a_deleted_value(autojump_clock, port, physical):
    await port.call("Put", key=b"password", value=b"secret")
    revision = (await port.call("DeleteRange", key=b"password")).header.revision
    await port.call("Compact", revision=revision, physical=physical)
    history = await port.port.api.store.history(b"password", caller=DAEMON, timeout=5)
    assert [event.value for event in history.events] == ([] if physical else [None, b"secret"])
