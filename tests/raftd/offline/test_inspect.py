"""`raftd inspect` shows what is in a data directory, and changes nothing."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest

from raftd.ha.base import formats
from raftd.offline import inspect
from raftd.storage.snapshots import file_name
from tests.raftd.offline.node import raftd


def test_an_intact_directory_is_described(directory: Path) -> None:
    result = raftd("inspect", directory)
    assert result.exit_code == 0
    assert re.search(r"Node +n1, stopped cleanly at entry 60", result.stdout)
    assert re.search(r"Log +entries 1 to 60", result.stdout)
    assert re.search(r"Snapshot +up to entry 20 of term 1", result.stdout)
    assert "sealed" in result.stdout
    assert result.stdout.endswith("and the node can start.\n")


def test_a_corrupt_directory_exits_with_status_65_and_still_shows_entries(damaged: Path) -> None:
    result = raftd("inspect", damaged)
    assert result.exit_code == 65
    assert "checksum" in result.stderr
    assert "may be corrupt or missing" in result.stderr
    assert raftd("inspect", damaged, "--entries", "1-3").stdout.count("put") == 3


def test_the_json_output_identifies_the_corrupt_segment(damaged: Path) -> None:
    result = raftd("inspect", damaged, "--json")
    assert result.exit_code == 65
    found = json.loads(result.stdout)
    assert (found["whole"], found["node"], found["last_index"]) == (False, "n1", None)
    assert [each["state"] for each in found["segments"]][:2] == ["sealed", "damaged"]


def test_a_directory_without_a_usable_key_is_not_whole(directory: Path) -> None:
    (directory / "keys").write_text("corrupt")
    result = raftd("inspect", directory, "--json")
    found = json.loads(result.stdout)
    assert (result.exit_code, found["whole"], found["last_index"]) == (65, False, 60)
    assert "has no key" in found["fault"]


def test_a_corrupt_file_that_is_no_longer_needed(directory: Path) -> None:
    for suffix in ("snap", "meta"):
        (directory / "snapshots" / file_name(10, 1, suffix)).write_text("corrupt")
    result = raftd("inspect", directory, "--json")
    found = json.loads(result.stdout)
    assert (result.exit_code, found["whole"], len(found["faults"])) == (0, False, 1)
    assert "No corruption found" not in raftd("inspect", directory).stdout


def test_the_requested_entries_are_listed(directory: Path) -> None:
    result = raftd("inspect", directory, "--entries", "3-5")
    assert [line.split()[0] for line in result.stdout.splitlines()] == ["INDEX", "3", "4", "5"]
    assert "put key4, 60 bytes" in result.stdout
    assert "root@n1" in result.stdout, "users have names, as in `raftctl log`"


@pytest.mark.parametrize("uid", [0, 123_456_789, formats.REMOTE_UID])
def test_writers_have_the_same_names_as_in_raftctl(uid):
    assert inspect._user(uid) == formats.who(uid, None)


@pytest.mark.parametrize(
    ("wanted", "message"),
    [
        ("x", "'x' is not an index or a range"),
        ("3-1", "'3-1' ends before it begins."),
        ("61", "error: cannot find entry 61: the log has entries 1 to 60\n"),
        ("70-80", "error: cannot find entries 70 to 80: the log has entries 1 to 60\n"),
    ],
)
def test_missing_entries_exit_with_status_64(directory: Path, wanted: str, message: str) -> None:
    result = raftd("inspect", directory, "--entries", wanted)
    assert (result.exit_code, result.stdout) == (64, "")
    assert message in result.stderr


def test_a_range_beyond_the_end_of_the_log_lists_the_existing_entries(directory: Path) -> None:
    assert len(raftd("inspect", directory, "--entries", "60-80").stdout.splitlines()) == 2


def test_the_result_says_what_was_not_checked(directory: Path) -> None:
    assert "Not checked  the keys in state/kv.db" in raftd("inspect", directory).stdout
    not_checked = json.loads(raftd("inspect", directory, "--json").stdout)["not_checked"]
    assert "the keys in state/kv.db" in not_checked
