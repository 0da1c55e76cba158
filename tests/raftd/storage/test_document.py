"""Small files that are replaced as a whole."""

from __future__ import annotations

import msgspec
import pytest

from raftd.storage import document
from raftd.storage.errors import DirectoryDamaged, DirectoryMismatch, DiskFull
from raftd.storage.files import REAL_FILES, RealFiles
from tests.raftd.storage.simulation import ROOT, SimulatedFiles

PATH = ROOT / "thing"


class Thing(msgspec.Struct, frozen=True):
    number: int
    data: bytes = b""


def files_with(content: bytes) -> SimulatedFiles:
    return SimulatedFiles({ROOT: None, PATH: content})


def read(files: SimulatedFiles) -> Thing | None:
    return document.read(files, PATH, "thing", Thing)


def test_a_document_is_read_as_it_was_written() -> None:
    files = SimulatedFiles()
    assert read(files) is None
    for number in (1, 2):
        document.write(files, PATH, "thing", Thing(number, b"\0\xff"))
        assert read(files) == Thing(number, b"\0\xff")
    assert files.listdir(ROOT) == ["thing"]


@pytest.mark.parametrize("number", [1, 22, 333, 10**18])
@pytest.mark.parametrize("after", ["size", "open", "pread"])
def test_a_document_that_is_replaced_during_a_read_is_not_corrupt(tmp_path, after, number):
    path, files = tmp_path / "thing", RealFiles()
    document.write(REAL_FILES, path, "thing", Thing(10))

    def call_and_replace(*args):
        result = getattr(REAL_FILES, after)(*args)
        document.write(REAL_FILES, path, "thing", Thing(number))
        return result

    setattr(files, after, call_and_replace)
    assert document.read(files, path, "thing", Thing) in (Thing(10), Thing(number))
    assert document.read(REAL_FILES, path, "thing", Thing) == Thing(number)


def test_every_flipped_bit_and_every_truncation_is_noticed() -> None:
    content = document.encode("thing", msgspec.json.encode(Thing(12345, b"abc")))
    for offset in range(len(content)):
        for bit in range(8):
            changed = bytearray(content)
            changed[offset] ^= 1 << bit
            with pytest.raises(DirectoryDamaged):
                read(files_with(bytes(changed)))
        with pytest.raises(DirectoryDamaged):
            read(files_with(content[:offset]))
    with pytest.raises(DirectoryDamaged):
        read(files_with(content + b"\n"))


def test_a_newer_version_is_not_reported_as_corruption() -> None:
    content = document.encode("thing", b'{"something":"else"}', version=9)
    with pytest.raises(DirectoryMismatch, match="format version 9 is newer"):
        read(files_with(content))
    with pytest.raises(DirectoryDamaged):
        read(files_with(content.replace(b" 9 ", b" 4 ")))


def test_documents_of_another_kind_are_refused() -> None:
    content = document.encode("thing", b'{"number":"one"}')
    with pytest.raises(DirectoryDamaged, match="is not valid"):
        read(files_with(content))
    with pytest.raises(DirectoryDamaged, match="checksum"):
        read(files_with(document.encode("other", b'{"number":1}')))


def test_a_file_that_is_too_large_is_not_read() -> None:
    """pitfall 74"""
    with pytest.raises(DirectoryDamaged, match="the file is too large"):
        read(files_with(bytes(document.MAX_BYTES + 1)))


def test_a_full_disk_keeps_the_old_document() -> None:
    """pitfall 66"""
    files = SimulatedFiles()
    document.write(files, PATH, "thing", Thing(1))
    files.capacity = files.used() + 10
    with pytest.raises(DiskFull, match="free some space"):
        document.write(files, PATH, "thing", Thing(2))
    assert read(files) == Thing(1)
    assert files.listdir(ROOT) == ["thing"]
    files.capacity = None
    document.write(files, PATH, "thing", Thing(2))
    assert read(files) == Thing(2)


def test_a_leftover_temporary_file_is_replaced() -> None:
    """pitfall 60"""
    files = SimulatedFiles({ROOT: None, ROOT / "thing.tmp": b"half a docu"})
    document.write(files, PATH, "thing", Thing(1))
    assert files.listdir(ROOT) == ["thing"]
