"""`OwnCertificate`: a server certificate that the node issues and renews itself, without a quorum.

Its CA signs nothing else and never expires. The CA is stored in the data directory, as the document
`port-authority` (raftd.storage.document). The server's key is regenerated at each start.
"""

from __future__ import annotations

import ipaddress
import re
import shutil
import socket
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import msgspec

from raftd import free_space
from raftd.config import authority, places
from raftd.config.credentials import CredentialsError
from raftd.storage import document
from raftd.storage.errors import DirectoryDamaged, StorageError, storage_errors
from raftd.storage.files import REAL_FILES, Files
from raftd.wire import address
from raftd.wire.address import Address, AddressError

FILE = "port-authority"
FAILURES = CredentialsError, StorageError
VALID_DAYS = 90
RENEWED_DAYS = 60
_MAX_ADDRESSES = 100
_OPENSSL_FILES = 16
"""At least as many files as openssl needs for one certificate."""
_MAX_ROUTES_BYTES = 1 << 20


class _Authority(msgspec.Struct, frozen=True):
    member: int  # 0 from a recovery until the next start
    certificate: str
    key: str


class OwnCertificate:
    """The port's CA and server certificate, in PEM. All methods block, and can raise FAILURES.

    `member` is the node's ID. A restore or a new join changes it, which also replaces the CA."""

    def __init__(self, directory: Path, member: int) -> None:
        self._path = directory / FILE
        self._authority = self._load(member)
        self.authority = self._authority.certificate
        self.pair = "", ""
        """The certificate and its key, after the first `renew`."""
        self._hosts: set[str] = set()
        self._made = 0.0

    def _load(self, member: int) -> _Authority:
        try:
            with storage_errors("read", self._path):
                found = document.read(REAL_FILES, self._path, FILE, _Authority)
        except DirectoryDamaged as error:
            raise CredentialsError(
                f"{self._path}: is corrupt; delete it, start the node, and give the clients the"
                " new CA certificates from `raftctl clients ca`, or they will reject this node"
            ) from error
        if found is not None and not found.member:
            found = msgspec.structs.replace(found, member=member)
            with storage_errors("write", self._path, raise_disk_full=True):
                document.write(REAL_FILES, self._path, FILE, found)
        if found is None or found.member != member:
            with self._scratch(self._path.parent) as place:
                authority.create(place, days=None)
                found = _Authority(member, *_pair(place, authority.NAME))
                document.write(REAL_FILES, self._path, FILE, found)
        return found

    def renew(self, hosts: set[str], now: float) -> bool:
        """Issue a new certificate if the current one is old or lacks a host, or if the clock was
        set back. Return whether one was issued."""
        age = now - self._made
        if hosts <= self._hosts and -authority.BACKDATED_S / 2 < age < RENEWED_DAYS * 86_400:
            return False
        try:
            self._issue(hosts, self._path.parent)
        except FAILURES:
            # The node must start on a full disk. systemd's runtime directory is in memory.
            runtime_directory = places.systemd_directory("RUNTIME_DIRECTORY")
            if runtime_directory is None:
                raise
            self._issue(hosts, runtime_directory)
        self._hosts = hosts
        self._made = now
        return True

    def _issue(self, hosts: set[str], directory: Path) -> None:
        """Replace `pair`, using temporary files in `directory`."""
        with self._scratch(directory) as place:
            (place / "ca.pem").write_text(self._authority.certificate)
            (place / "ca.key").write_text(self._authority.key)
            authority.issue_for_server(place, "raftd", sorted(hosts), VALID_DAYS)
            self.pair = _pair(place, "raftd")

    @contextmanager
    def _scratch(self, directory: Path) -> Iterator[Path]:
        place = directory.absolute() / f"{FILE}.new"
        shutil.rmtree(place, ignore_errors=True)
        try:
            with storage_errors("write", place, raise_disk_full=True):
                place.mkdir(0o700)
                try:
                    yield place
                except CredentialsError:
                    free_space.probe(place, _OPENSSL_FILES)  # openssl reports no errno
                    raise
        finally:
            shutil.rmtree(place, ignore_errors=True)


def keep_authority(files: Files, old: Path, new: Path) -> None:
    """Copy an intact CA to the data directory of a recovered node, which has another ID."""
    with suppress(DirectoryDamaged), storage_errors("write", new, raise_disk_full=True):
        if found := document.read(files, old / FILE, FILE, _Authority):
            document.write(files, new / FILE, FILE, msgspec.structs.replace(found, member=0))


def _pair(place: Path, name: str) -> tuple[str, str]:
    return (place / f"{name}.pem").read_text(), (place / f"{name}.key").read_text()


def hosts_for(urls: Iterable[Address], peer: str) -> set[str]:
    """Return the names and IP addresses under which clients may reach these URLs.

    `peer` is the address at which the other members reach this node."""
    known = [*urls]
    for text in (peer, f"tcp://{socket.gethostname()}:1"):
        with suppress(AddressError):
            known.append(address.parse(text))
    hosts = {each.host.rstrip(".") for each in known if each.host and not each.is_wildcard}
    if any(each.is_wildcard for each in known):
        hosts.update([*dict.fromkeys(_local_addresses())][:_MAX_ADDRESSES])
    return hosts | {"localhost", "127.0.0.1", "::1"}


def _local_addresses() -> Iterator[str]:
    """Yield the host's IP addresses from /proc, because the service's sandbox forbids netlink."""
    with suppress(OSError), Path("/proc/self/net/fib_trie").open() as routes:
        text = routes.read(_MAX_ROUTES_BYTES)
        yield from re.findall(r"-- ([\d.]+)\n(?: +/.*\n)*? +/32 host LOCAL", text)
    with suppress(OSError):
        for line in Path("/proc/self/net/if_inet6").read_text().splitlines():
            if not (found := ipaddress.IPv6Address(int(line[:32], 16))).is_link_local:
                yield str(found)
