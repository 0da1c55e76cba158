"""`snapshot` serves `etcdctl snapshot save`, with a file from snapshot_file.py."""

from __future__ import annotations

import errno
import os

import trio

from raftd.etcd import snapshot_file
from raftd.etcd.call import Call
from raftd.etcd.messages import Message, pb
from raftd.etcd.status import Failure, Grpc, GrpcStatus

WRITE_TIMEOUT = 60.0
"""Seconds after which a client that reads nothing is aborted, because it blocks other snapshots."""
_PIECE_BYTES = 128 << 10
_NOT_READ = GrpcStatus(
    Grpc.UNAVAILABLE, f"raftd: snapshot aborted: the client read nothing for {WRITE_TIMEOUT:g} s"
)


async def snapshot(call: Call, _: Message) -> None:
    copy = call.api.exports.copy(snapshot_file.write, caller=call.caller, timeout=call.timeout)
    try:
        async with copy as (file, revision):
            await _send(call, file, revision)
    except OSError as error:
        is_full = error.errno in {errno.ENOSPC, errno.EDQUOT}
        code = Grpc.RESOURCE_EXHAUSTED if is_full else Grpc.UNAVAILABLE
        text = f"raftd: cannot create the snapshot: {error.strerror}; try another node"
        raise Failure(GrpcStatus(code, text)) from None


async def _send(call: Call, file: int, revision: int) -> None:
    size = (await call.port.scheduler.in_thread(os.fstat, file)).st_size
    for start in range(0, size, _PIECE_BYTES):
        with trio.move_on_after(WRITE_TIMEOUT) as waiting:
            await call.room()
        if waiting.cancelled_caught:
            raise Failure(_NOT_READ)
        blob = await call.port.scheduler.in_thread(os.pread, file, _PIECE_BYTES, start)
        header = call.port.header(revision)
        left = size - start - len(blob)
        call.send_now(
            call.encode(pb.SnapshotResponse(header=header, remaining_bytes=left, blob=blob))
        )
