"""A program for the test's hosts, which makes the system calls of other processes block.

block hang PATH...     Covers each path with a FUSE mount that never responds, until its input ends.
block fill SOCKET...   Fills the queues of datagram sockets whose reader is stopped.
block fill-streams     Fills the connections of raftd's processes to a stopped journald.
"""

import ctypes
import os
import socket
import stat
import sys
from contextlib import ExitStack, suppress
from pathlib import Path

_LIBC = ctypes.CDLL(None, use_errno=True)
_MNT_DETACH = 2
_PIDFD_GETFD = 438
_BLANK_LINE = b" " * 16000 + b"\n"
"""journald discards such a line."""


def _checked(result):
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


def hang(*paths):
    with suppress(FileExistsError):
        os.mknod("/dev/fuse", stat.S_IFCHR | 0o600, os.makedev(10, 229))
    with ExitStack() as stack:
        for path in filter(Path.exists, map(Path, paths)):
            server, kind = os.open("/dev/fuse", os.O_RDWR), stat.S_IFMT(path.stat().st_mode)
            options = f"fd={server},rootmode={kind:o},user_id=0,group_id=0,allow_other"
            _checked(_LIBC.mount(b"hung", bytes(path), b"fuse", 0, options.encode()))
            stack.callback(_LIBC.umount2, bytes(path), _MNT_DETACH)
        os.write(1, b"\n")
        sys.stdin.read()


def fill(*paths):
    for path in paths:
        with suppress(BlockingIOError):
            while True:  # A single sender's own buffer would be full before the queue.
                with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
                    sender.sendto(b"\n", socket.MSG_DONTWAIT, path)


def fill_streams():
    filled = 0
    for group in Path("/sys/fs/cgroup/system.slice").glob("*raftd*/*.service/cgroup.procs"):
        for pid in group.read_text().split():
            with suppress(OSError):  # The process has exited, or does not write to the journal.
                copy = _checked(_LIBC.syscall(_PIDFD_GETFD, os.pidfd_open(int(pid)), 2, 0))
                with socket.socket(fileno=copy) as stream:
                    try:
                        while stream.getpeername() == "/run/systemd/journal/stdout":
                            stream.send(_BLANK_LINE, socket.MSG_DONTWAIT)
                    except BlockingIOError:
                        filled += 1
    if not filled:
        sys.exit("cannot fill any connection to journald: this needs pidfd_getfd(2)")


if __name__ == "__main__":
    {"hang": hang, "fill": fill, "fill-streams": fill_streams}[sys.argv[1]](*sys.argv[2:])
