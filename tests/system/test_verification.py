"""On real file systems, a verification reads the disk instead of the page cache."""

from __future__ import annotations

import subprocess
from contextlib import closing

import pytest

from raftd.raft.persistent import HardState
from tests.raftd.storage.node import entries, entry, metadata, open_disk
from tests.system.small_disk import mounted

SEGMENT_BYTES = 1 << 20


def corrupt_files(disk):
    with closing(disk.verification()) as verification:
        while verification.step():
            pass
    return [damage.file for damage in verification.damage]


def fill_directory(path):
    disk = open_disk(path=path, segment_bytes=SEGMENT_BYTES)
    disk.save(HardState(1, "a-vote"), entries(1, 300, payload=1001))
    disk.save(None, [entry(301, payload=b"the newest entry")])
    snapshot = disk.snapshot_path()
    disk.write_snapshot(snapshot, 0, bytes(300_001) + b"the end of the snapshot")
    disk.adopt_snapshot(snapshot, metadata(1, 1))
    return disk


def device_offset(file, offset):
    """Return where a byte of `file` is in the image of its file system."""
    listing = subprocess.run(["filefrag", "-v", "-b1", file], capture_output=True, check=True)
    for line in listing.stdout.decode().replace("..", ":").splitlines():
        fields = [field.strip() for field in line.split(":")]
        if fields[0].isdigit() and int(fields[1]) <= offset <= int(fields[2]):
            return int(fields[3]) + offset - int(fields[1])
    raise AssertionError(f"byte {offset} of {file} is not on the disk")


def flip(image, offset):
    with image.open("r+b") as file:
        file.seek(offset)
        (byte,) = file.read(1)
        file.seek(offset)
        file.write(bytes([byte ^ 1]))


@pytest.mark.parametrize("kind", ["ext4", "xfs"])
def test_a_bit_that_flips_beneath_the_page_cache_is_found(kind, tmp_path):
    with mounted(kind, tmp_path / "disk", 24), closing(fill_directory(tmp_path / "disk/a")) as disk:
        (segment,) = (disk.path / "wal").iterdir()
        snapshot = disk.snapshot_file
        places = [
            (segment, 20),
            (segment, segment.read_bytes().index(b"the newest entry")),
            (segment, disk.used_bytes),
            (segment, SEGMENT_BYTES - 1),
            (snapshot, snapshot.stat().st_size - 1),
            (snapshot.with_suffix(".meta"), 40),
            *((disk.path / name, 20) for name in ("hard-state", "node-id", "peers")),
        ]
        for file, offset in places:
            file.read_bytes()  # into the page cache
            assert corrupt_files(disk) == []
            place = device_offset(file, offset)
            flip(tmp_path / "disk.img", place)
            assert corrupt_files(disk) == [file], offset
            flip(tmp_path / "disk.img", place)


def test_a_file_system_without_direct_reads_can_be_verified(tmp_path):
    """ramfs refuses O_DIRECT, like the tmpfs of Debian 12."""
    with mounted("ramfs", tmp_path / "m", 24), closing(fill_directory(tmp_path / "m/a")) as disk:
        assert corrupt_files(disk) == []
        flip(disk.snapshot_file, 5)
        assert corrupt_files(disk) == [disk.snapshot_file]


def test_a_bit_that_flips_beneath_the_page_cache_of_btrfs_is_found(tmp_path):
    """btrfs has checksums of its own, and reports an I/O error."""
    with mounted("btrfs", tmp_path / "m", 24), closing(fill_directory(tmp_path / "m/a")) as disk:
        assert corrupt_files(disk) == []
        image = tmp_path / "m.img"
        flip(image, image.read_bytes().index(b"the newest entry"))
        assert corrupt_files(disk) == list((disk.path / "wal").iterdir())
