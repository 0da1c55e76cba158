"""The order in which the applier raises formats and restores states, and how it handles errors."""

from contextlib import asynccontextmanager
from errno import EBUSY, EIO, EMFILE, ENOSPC
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from raftd.node.applying.applier import RETRY_INTERVAL, Applier
from raftd.node.health import Health
from raftd.raft.log import EntryType, Log
from raftd.state_machine import features, formats, state_hash
from raftd.state_machine.state_machine import StateLost
from raftd.storage.errors import DirectoryMismatch, DiskFull, NotInLog, StorageFailed
from raftd.wire import record
from tests.raftd.node.core import core
from tests.raftd.node.steps import Steps
from tests.raftd.scheduler.virtual import VirtualScheduler

NO_OP = (EntryType.NO_OP, b"")
MARK = (EntryType.CHECK, state_hash.check_payload(of=state_hash.TABLES))
PATH = Path("/nonexistent/snapshot")
FULL = DiskFull("write", PATH, ENOSPC)


class Node(Steps):
    """The applier's state machine and disk. The snapshot at PATH ends at entry 5."""

    last_applied = last_session_index = 0
    context = state_hash.encode(state_hash.Context(features.CHECKS))
    wants_flush = False

    def __init__(self, scheduler, kinds, in_memory):
        super().__init__()
        entries = [
            record.decode(record.encode(index, 1, kind, payload, 0))
            for index, (kind, payload) in enumerate(kinds, 1)
        ]
        log = Log(0, 0, len(entries), [(1, 1)], entries if in_memory else ())
        read = self.function("read", lambda first, last, _: entries[first - 1 : last])
        disk = SimpleNamespace(path=PATH, raise_format=self.function("raise format"), read=read)
        self.core = core(
            scheduler, state=SimpleNamespace(log=log, name="n1"), disk=disk, machine=self
        )
        self.restore = self.function("restore", self._restore)
        self.answers = self.function("answers", {b"id": b"result"})
        self.flush = self.function("flush", self._flush)
        self.applier = Applier(self.core, SimpleNamespace(start_hashing=self.coroutine("hash")))
        self.applier.on_skipped.append(self.function("skipped"))

    def apply(self, batch, context):
        self.function("apply")(*[entry.index for entry in batch])
        self.last_applied = batch[-1].index
        return [b""] * len(batch)

    def format_of(self, path):
        return 2

    def _restore(self, path):
        self.last_applied = 5

    def _flush(self):
        self.wants_flush = False

    async def advance(self, index):
        self.applier.advance(index)
        await wait_all_tasks_blocked()


@asynccontextmanager
async def applying(kinds=(NO_OP,) * 9, *, in_memory=True):
    async with VirtualScheduler().open() as scheduler:
        yield Node(scheduler, kinds, in_memory)


@pytest.mark.parametrize("has_sessions", [False, True])
async def test_the_format_is_raised_before_a_level_is_applied(has_sessions):
    async with applying([NO_OP, (EntryType.FEATURES, features.encode(3)), NO_OP]) as node:
        node.applier.no_sessions_at = -1 if has_sessions else 0
        node.errors["raise format"] = [FULL]
        await node.advance(1)
        await node.advance(3)
        assert node.core.health.problem
        await trio.sleep(2 * RETRY_INTERVAL)
        raised = ("raise format", formats.at_level(3))
        assert node.calls == [("apply", 1), raised, raised, ("apply", 2), ("apply", 3)]


@pytest.mark.parametrize("source", ["memory", "memory, with sessions", "disk"])
async def test_the_tables_are_hashed_before_the_entry_after_their_mark_is_applied(source):
    async with applying([NO_OP, MARK, NO_OP, NO_OP], in_memory=source != "disk") as node:
        node.applier.no_sessions_at = -1 if "sessions" in source else 0
        await node.advance(3)
        calls = [call for call in node.calls if call[0] != "read"]
        assert calls == [("apply", 1), ("apply", 2), ("hash", 2), ("apply", 3)]
        assert node.names.count("read") == (source == "disk")


async def test_a_diverged_node_applies_nothing_until_its_state_is_replaced():
    async with applying() as node:
        node.errors["apply"] = [state_hash.Diverged(1, 2, 3)] * 2
        for index in (6, 7):
            await node.advance(index)
        assert "diverged" in node.core.health.wrong_state
        assert node.applier.applied_index == 0
        reader = node.applier.when_applied(5)
        await node.applier.restore(PATH, 5)
        assert (node.core.health.wrong_state, reader.is_done) == (None, True)
        await wait_all_tasks_blocked()
        assert node.calls[-1] == ("apply", 6, 7)


@pytest.mark.parametrize("number", [ENOSPC, EBUSY, EMFILE])
async def test_a_temporary_error_is_reported_and_retried(number):
    async with applying() as node:
        node.errors["apply"] = [OSError(number, "reason")] * 2
        await node.advance(2)
        assert "reason" in node.core.health.problem
        assert not node.applier.may_use_machine
        await trio.sleep(2 * RETRY_INTERVAL)
        assert (node.applier.applied_index, node.core.health.problem) == (2, None)


@pytest.mark.parametrize(
    ("step", "error", "raised"),
    [
        ("apply", OSError(EIO, "broken"), StorageFailed),
        ("apply", StateLost(EIO, "cannot sync"), StateLost),
        ("apply", features.NotSupported("newer"), DirectoryMismatch),
        ("read", NotInLog(1, 2, 9), NotInLog),
    ],
)
async def test_any_other_error_stops_the_node(step, error, raised):
    with pytest.RaisesGroup(raised, flatten_subgroups=True):
        async with applying(in_memory=step != "read") as node:
            node.errors[step] = [error] * 2
            await node.advance(2)


async def test_entries_that_a_snapshot_replaces_during_their_read_are_skipped():
    async with applying(in_memory=False) as node:

        def read(first, *_):
            node.applier.expect_snapshot(5)
            raise NotInLog(first, 6, 9)

        node.core.disk.read = read
        await node.advance(2)
        assert not node.calls


async def test_the_format_is_raised_before_a_snapshot_is_restored():
    async with applying() as node:
        await node.applier.restore(PATH, 5)
        assert node.calls == [
            ("raise format", 2),
            ("restore", PATH),
            ("answers", "n1"),
            ("skipped", {b"id": b"result"}),
            ("raise format",),
        ]
        assert (node.applier.applied_index, node.applier.restores) == (5, 1)


async def test_a_read_waits_while_a_restore_makes_the_state_older():
    async with applying() as node:
        await node.advance(7)
        readers = []

        def restore(path):
            node.last_applied = 5
            readers.append(node.applier.when_applied(7))

        node.restore = restore
        await node.applier.restore(PATH, 5)
        assert not readers[0].is_done
        await wait_all_tasks_blocked()
        assert (readers[0].is_done, node.calls[-1]) == (True, ("apply", 6, 7))


async def test_a_failed_restore_keeps_the_old_state_and_its_verdict():
    async with applying() as node:
        await node.advance(7)
        node.core.health.distrust_state("diverged")
        node.errors["restore"] = [OSError(ENOSPC, "no space")]
        with pytest.raises(DiskFull):
            await node.applier.restore(PATH, 5)
        assert (node.applier.applied_index, node.core.health.wrong_state) == (7, "diverged")


async def test_a_restored_state_may_have_sessions_until_the_voter_has_looked():
    async with applying() as node:
        applier = node.applier
        node.context = state_hash.encode(state_hash.Context(features.RELEASE_0_4))
        assert applier.may_use_machine
        await applier.restore(PATH, 5)
        for looked_at, has_sessions in ((4, True), (5, False), (6, True)):
            applier.no_sessions_at = looked_at
            assert (applier.has_sessions, applier.may_use_machine) == (
                has_sessions,
                not has_sessions,
            )


async def test_applied_entries_are_flushed_although_the_disk_was_full():
    async with applying() as node:
        node.errors["flush"] = [OSError(ENOSPC, "no space")]
        for index in (1, 2):
            node.wants_flush = True
            await node.advance(index)
            await trio.sleep(2 * RETRY_INTERVAL)
        assert node.names == ["apply", "flush", "flush", "apply", "flush"]


@pytest.mark.parametrize("in_memory", [True, False])
@pytest.mark.parametrize("reason", [None, "sessions", "slow disk"])
async def test_threads_apply_and_flush_if_the_loop_must_not_wait(monkeypatch, reason, in_memory):
    in_threads = []

    async def run(function, *arguments):
        before = len(node.calls)
        result = function(*arguments)
        in_threads.extend(node.names[before:])
        return result

    monkeypatch.setattr(Health, "is_quick", reason != "slow disk")
    async with applying(in_memory=in_memory) as node:
        node.applier.no_sessions_at = -1 if reason == "sessions" else 0
        node.core.scheduler.run = run
        node.wants_flush = True
        await node.advance(2)
        await trio.sleep(RETRY_INTERVAL)
        reads = [] if in_memory else ["read"]
        assert node.names == [*reads, "apply", "flush"]
        assert in_threads == (reads if reason is None else node.names)


@pytest.mark.parametrize(
    ("error", "event"),
    [(FULL, "disk-full"), (OSError(ENOSPC, "no space"), "disk-full"), (OSError(EBUSY, "busy"), "")],
)
async def test_only_a_lack_of_space_is_logged_as_the_event_of_a_full_disk(error, event):
    async with applying(in_memory=False) as node:
        node.core.health.set_state_problem = node.function("problem")
        node.errors["apply"] = [error]
        await node.advance(2)
        assert node.arguments("problem") == [(str(error), event)]
