"""A start keeps the entries that the snapshot covers, if and only if they lead up to it."""

from __future__ import annotations

import random
from collections import Counter
from itertools import accumulate

import pytest

from raftd.raft.log import Entry, EntryType
from raftd.raft.persistent import HardState
from raftd.state_machine.state_hash import check_payload
from raftd.wire import record
from tests.raftd.storage.node import entries, entry, metadata, open_disk, runs
from tests.raftd.storage.simulation import SimulatedFiles

LAST_TERM = 10_000


class Follower:
    """Saves the log of a cluster and entries of deposed leaders, and loses power at random.

    Committed entries have even terms, and stale entries have odd terms."""

    def __init__(self, seed: int) -> None:
        self.dice = random.Random(seed)
        steps = self.dice.choices((0, 2), (4, 1), k=600)
        self.terms = [0, *accumulate(steps, initial=2)]
        """The term of the committed entry at each index."""
        self.files = SimulatedFiles(seed=seed)
        self.disk = open_disk(self.files)
        self.disk.save(HardState(LAST_TERM), [])
        self.matched = 0
        """The last committed entry in the log or the snapshot."""
        self.deletable = 0
        """The last entry that a compaction or an installation may have deleted."""
        self.reached: Counter[str] = Counter()
        self.files.before_change = self.maybe_cut_power

    def committed(self, first: int, last: int) -> list[Entry]:
        return [entry(index, self.terms[index], 300) for index in range(first, last + 1)]

    def save_committed(self) -> None:
        last = self.matched + self.dice.randint(1, 8)
        self.disk.save(None, self.committed(self.matched + 1, last))
        self.matched = last

    def save_stale(self) -> None:
        last = self.matched + self.dice.randint(1, 12)
        self.disk.save(None, entries(self.matched + 1, last, self.terms[self.matched] + 1, 300))

    def install(self) -> None:
        index = max(1, self.matched + self.dice.randint(-3, 6))
        if index > self.matched:
            self.deletable = index
        path = self.disk.snapshot_path()
        self.files.put(path, b"state")
        self.disk.install_snapshot(path, metadata(index, self.terms[index]))
        self.matched = max(self.matched, index)

    def take_snapshot(self) -> None:
        if not self.matched:
            return
        path = self.disk.snapshot_path()
        self.files.put(path, b"state")
        self.disk.adopt_snapshot(path, metadata(self.matched, self.terms[self.matched]))
        index = self.matched - self.dice.randint(0, 20)
        self.deletable = max(self.deletable, index)
        self.disk.compact(index)

    def maybe_cut_power(self, files: SimulatedFiles) -> None:
        if self.dice.random() < 0.15:
            crashed = files.killed()
            crashed.lose_power()
            self.check_start(crashed)

    def check_start(self, files: SimulatedFiles) -> None:
        disk = open_disk(files)
        recovered = disk.recovered
        first = recovered.base_index + 1
        covered = recovered.snapshot.last_included_index
        assert first <= min(self.deletable, covered) + 1, "the start hides entries"
        assert recovered.base_term in {None, self.terms[first - 1]}
        assert recovered.base_term is not None or 1 < first <= covered
        self.reached["interrupted installation"] += "did not contain" in " ".join(disk.notes)
        if first <= covered:
            kept = disk.read(first, recovered.last_index, 1 << 30)
            assert kept[: covered + 1 - first] == self.committed(first, covered)
            assert recovered.term_runs == runs(kept)
            self.reached["covered entries"] += 1

    def run(self) -> None:
        steps = (self.save_committed, self.save_stale, self.take_snapshot, self.install)
        for step in self.dice.choices(steps, (4, 2, 2, 1), k=40):
            step()
        self.check_start(self.files.killed())


@pytest.mark.parametrize("seeds", [range(4), pytest.param(range(4, 60), marks=pytest.mark.long)])
def test_a_start_keeps_exactly_the_entries_that_lead_up_to_the_snapshot(seeds: range) -> None:
    reached: Counter[str] = Counter()
    for seed in seeds:
        follower = Follower(seed)
        follower.run()
        reached += follower.reached
    assert reached["interrupted installation"]
    assert reached["covered entries"]


OLD_COMMAND = EntryType.COMMAND, b"\x93\x00\xa1a\xc4\x00"
OLD_CHECK = EntryType.CHECK, check_payload()[1:]


@pytest.mark.parametrize(
    ("kind", "payload", "index", "first"),
    [
        (*OLD_COMMAND, 4, 5),
        (*OLD_CHECK, 4, 5),
        (*OLD_COMMAND, 9, 8),
        (EntryType.CHECK, check_payload(), 4, 1),
        (EntryType.COMMAND, b"", 10, 1),
    ],
    ids=["old command", "old check", "old command after the snapshot", "check", "empty command"],
)
def test_covered_entries_are_hidden_up_to_the_last_entry_of_the_first_release(
    kind: EntryType, payload: bytes, index: int, first: int
) -> None:
    files = SimulatedFiles()
    disk = open_disk(files)
    log = entries(1, 10)
    log[index - 1] = record.decode(record.encode(index, 1, kind, payload, 0))
    disk.save(HardState(1), log)
    path = disk.snapshot_path()
    files.put(path, b"state")
    disk.adopt_snapshot(path, metadata(7))
    assert open_disk(files.killed()).recovered.term_runs == ((first, 1),)
