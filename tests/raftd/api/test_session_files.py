"""The files that keep a session alive while any process has them locked."""

import fcntl
import os
from pathlib import Path

import pytest

from raftd.api.leases.session_files import SessionFiles


def open_in(directory):
    """Return how many of this process's descriptors refer to files in the directory."""
    links = Path("/proc/self/fd").iterdir()
    return sum(link.resolve().parent == directory for link in links)


@pytest.fixture
def directory(tmp_path):
    return tmp_path.resolve() / "sessions"


def test_a_file_is_locked_until_the_last_inherited_descriptor_is_closed(directory):
    files = SessionFiles(directory)
    files.make(26)
    with files.descriptors(26) as (first, second):
        assert not files.is_locked(26)
        fcntl.flock(first, fcntl.LOCK_EX | fcntl.LOCK_NB)  # the check has left no lock behind
        with pytest.raises(BlockingIOError):
            fcntl.flock(second, fcntl.LOCK_EX | fcntl.LOCK_NB)
        inherited = os.dup(first)
    with files.descriptors(26) as descriptors:
        assert not descriptors
    assert files.is_locked(26)
    os.close(inherited)
    assert not files.is_locked(26)
    files.remove(26)


def test_removing_a_file_closes_all_its_descriptors(directory):
    files = SessionFiles(directory)
    for lease in (1, 2):
        files.make(lease)
    assert open_in(directory) == 6
    for lease in (1, 2, 3):
        files.remove(lease)
        assert lease not in files
        assert not files.is_locked(lease)
    assert open_in(directory) == 0
    assert not any(directory.iterdir())


def test_a_restarted_daemon_finds_only_session_files(directory):
    assert SessionFiles(None).find() == []
    files = SessionFiles(directory)
    assert files.find() == []
    directory.mkdir()
    for name in ("1a", "notes.txt"):
        (directory / name).touch()
    assert files.find() == [26]
    files.remove(26)
