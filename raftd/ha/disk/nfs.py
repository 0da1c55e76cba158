"""Takes a disk away from the kernel's NFS server, whose threads cannot be killed.

A stop of the server waits for frozen I/O while it holds the lock that most files in /proc/fs/nfsd
need. Only child processes with a timeout use those files. The functions raise Failure.

/run/raftd-disk/NAME.nfs      The running server has exported the disk. The file lists its ports.
/run/raftd-disk/NAME.nfs-cut  raftd has interrupted the server, which needs a restart.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress
from typing import NamedTuple

from raftd.ha.base.failure import Failure
from raftd.ha.base.mount_table import read_mounts
from raftd.ha.base.plain_files import DRBD_MAJOR, names_in, text_of
from raftd.ha.base.programs import run
from raftd.ha.disk import copy as copies
from raftd.ha.disk.copy import Copy
from raftd.ha.systemd import properties

TOP = ""
"""The prefix of the server's files, which tests replace."""
SERVER = "nfs-server.service"
OFF = {"0", "f", "false", "n", "no", "off"}
_FLUSHES = 3
"""After this many attempts to release a disk, the server must have open files on it."""


class Export(NamedTuple):
    path: str
    client: str
    options: tuple[str, ...]

    def reaches(self, directory: str) -> bool:
        is_parent = "crossmnt" in self.options and is_inside(directory, self.path)
        return is_parent or is_inside(self.path, directory)


def is_inside(path: str, directory: str) -> bool:
    return f"{path}/".startswith(f"{directory.rstrip('/')}/")


def is_running() -> bool:
    return bool(re.search(r"(?m)^th [1-9]", text_of(f"{TOP}/proc/net/rpc/nfsd")))


def _read(*files: str) -> Iterator[Export]:
    """Parse files in the format of exports(5). Paths stay unresolved, because a disk may hang."""
    text = "\n".join(text_of(TOP + file) for file in files)
    text = re.sub(r"(?<!\S)#.*", "", text)  # Remove comments.
    text = text.replace("\\\n", " ")  # Join continued lines.
    # A line looks like this: "/srv/my share" -sync,fsid=1 host1(rw) host2
    for written_path, rest in re.findall(r'(?m)^[ \t]*("/[^"]*"|/\S*)(.*)', text):
        path = _unescape_octal(written_path.strip('"'))
        path = path.rstrip("/") or "/"
        default_options = re.findall(r"\s-(\S+)", rest)
        clients = [word for word in rest.split() if not word.startswith("-")]
        for client_with_options in clients or ["*"]:
            client, _, client_options = client_with_options.rstrip(")").partition("(")
            all_options = ",".join([*default_options, client_options])
            options = set(all_options.split(",")) - {""}
            if "v4root" not in options:  # The server generates these for the parents of an export.
                yield Export(path, client, tuple(sorted(options)))


def _unescape_octal(path: str) -> str:
    """Replace each backslash and three octal digits with the character that they stand for."""
    return re.sub(r"\\([0-7]{3})", lambda escape: chr(int(escape[1], 8)), path)


def configured() -> list[Export]:
    """Return the exports in /etc/exports and /etc/exports.d, sorted."""
    names = [name for name in names_in(f"{TOP}/etc/exports.d") if name.endswith(".exports")]
    files = [f"/etc/exports.d/{name}" for name in names]
    return sorted(_read("/etc/exports", *files))


def exports(copy: Copy) -> list[Export]:
    """Return the configured and the active exports that reach the disk or a bind mount of it."""
    all_exports = configured()
    if is_running():
        all_exports += _read("/var/lib/nfs/etab", "/proc/net/rpc/nfsd.export/content")
    device = f"{DRBD_MAJOR}:{copy.minor}"
    directories = [copy.record.directory]
    directories += [mount.directory for mount in read_mounts() if mount.device == device]
    return [export for export in all_exports if any(map(export.reaches, directories))]


def settings() -> dict[str, str]:
    """Return the values in nfs.conf and nfs.conf.d, with keys such as "nfsd.host"."""
    sections = re.findall(r"(?m)^\[(.*)\]((?:\n .*)*)", run("nfsconf", "--dump"))
    return {
        f"{section}.{key}".lower(): value.strip('"')
        for section, text in sections
        for key, value in re.findall(r"(\S+) = (.*)", text)
    }


def _serves(copy: Copy) -> bool:
    return is_running() and (copy.is_marked("nfs") or bool(exports(copy)))


def watch(copy: Copy) -> None:
    """Record the ports of a server that exports the disk, while the server can still be asked."""
    if not (_serves(copy) and (view := copy.read_view()).primary):
        copy.unmark("nfs")
    elif not view.frozen:
        ports(copy)


def ports(copy: Copy) -> set[tuple[str, str]]:
    """Return the transport and the port of each listener. If the server is stopped or blocked,
    return those that it had last and those that are configured."""
    saved, text = f"{copies.RUN}/{copy.name}.nfs", ""
    if is_running():
        with suppress(Failure):  # The lock keeps blocked readers from accumulating.
            reader = ("cat", "/proc/fs/nfsd/portlist")
            text = run("flock", "-n", "/proc/fs/nfsd/threads", *reader, timeout_s=2)
            copy.mark("nfs", text)
    if not text:
        found = settings()
        kinds = [e for e in ("udp", "rdma") if found.get(f"nfsd.{e}", "n").lower() not in OFF]
        text = "".join(f"{each} {found.get('nfsd.port', 2049)}\n" for each in ("tcp", *kinds))
        text += text_of(saved)
    return set(re.findall(r"(\w+) (\S+)", text))


def sockets(port: str, *selection: str) -> list[str]:
    """Run ss for the TCP sockets on a local port, and return their local addresses."""
    lines = run("ss", "-Htn", *selection, "sport", "=", f":{port}")
    return re.findall(r"(?m)^.*?\s\[?(\S+?)\]?:\d+\s", lines)


def silence(copy: Copy) -> None:
    """Make sure that no client gets a reply to a request that is waiting for the disk. The
    listeners go first, because a client that reconnects could get the reply from the cache."""
    if not _serves(copy):
        return
    listeners = ports(copy)
    if others := {kind for kind, _ in listeners} - {"tcp"}:
        raise Failure(f"the NFS server could reply over {min(others)}, so I/O must stay frozen")
    copy.mark("nfs-cut")
    for _, port in listeners:
        for state in ("listening", "connected"):
            sockets(port, "--kill", "state", state)
        # ss succeeds even if the kernel cannot destroy sockets. Other states cannot send new data.
        if sockets(port, "state", "listening", "state", "established", "state", "close-wait"):
            raise Failure(f"the NFS server still has sockets on port {port}, so I/O stays frozen")


def evict(copy: Copy, attempt: int) -> None:
    """Drop the server's references to a busy disk. Only a stop closes the files of NFSv4."""
    if _serves(copy):
        with suppress(Failure):
            if attempt > _FLUSHES:
                copy.mark("nfs-cut")
                run("rpc.nfsd", "0", timeout_s=10)
            run("exportfs", "-f", timeout_s=10)


def finish(copy: Copy) -> None:
    """After a demotion, stop threads that have outlived their unit, because they would skip the
    next grace period. Restart an interrupted server whose unit is still active."""
    if copy.is_marked("nfs-cut") or _serves(copy):
        if properties.value(SERVER, "ActiveState") in {"inactive", "failed"}:
            run("rpc.nfsd", "0", timeout_s=10)
        elif copy.is_marked("nfs-cut"):
            with suppress(Failure):  # This must not cancel a stop.
                run("systemctl", "try-restart", "--no-block", "--job-mode=fail", SERVER)
    copy.unmark("nfs", "nfs-cut")
