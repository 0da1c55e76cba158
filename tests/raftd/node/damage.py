"""Damages the files of a running node, and verifies them."""

from functools import partial
from pathlib import Path

import trio

from tests.raftd.node.cluster import Host, running
from tests.raftd.node.lagging import SMALL

small = partial(running, raft=SMALL, segment_bytes=8192)


def flip(path: Path, offset: int) -> None:
    with path.open("r+b") as file:
        file.seek(offset)
        byte = file.read(1)[0]
        file.seek(offset)
        file.write(bytes([byte ^ 1]))


def corrupt_value(host: Host, value: str) -> Path:
    """Flip a bit in the log entry that contains `value`, and return its segment."""
    for segment in host.disk.segments():
        path = host.directory / "wal" / segment.file
        offset = path.read_bytes().find(value.encode())
        if offset >= 0:
            flip(path, offset)
            return path
    raise AssertionError(f"{value} is not in the log")


async def verify(host: Host):
    async def ignore_progress(*_):
        await trio.lowlevel.checkpoint()

    return await host.node.verify_log(ignore_progress)


def repairs(host: Host) -> list[str]:
    return [event.text for event in host.node.recorder.events if event.kind == "repaired"]
