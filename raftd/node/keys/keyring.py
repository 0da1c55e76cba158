"""`KeyStore` reads and writes the file `keys` in the data directory, and generates keys for it.

The file is a document (raftd.storage.document) with a `Keyring`. It exists only if the members have
their own keys. `raftd init --tokens` and `raftd join` write it before the node's first start.
"""

from __future__ import annotations

from pathlib import Path

import msgspec

from raftd.config import openssl
from raftd.raft.configuration import AUTHORITY, Roster
from raftd.storage import document
from raftd.storage.errors import storage_errors
from raftd.storage.files import REAL_FILES, Files
from raftd.transport import tls
from raftd.transport.trust import OwnKey

FILE = "keys"


class Keyring(msgspec.Struct, frozen=True):
    key: OwnKey | None = None
    """The key that this node presents. If None, it uses its CA-signed certificate, if any."""
    since_ms: int = 0
    """When this node began to use `key`, in Unix milliseconds."""
    next_key: OwnKey | None = None
    """The new key during a rotation, until all members know its certificate."""
    roster: Roster | None = None

    @property
    def certificate(self) -> bytes:
        return AUTHORITY if self.key is None else self.key.certificate


class KeyStore:
    """The key file. All methods block. `keyring` is what was last loaded or saved."""

    def __init__(self, directory: Path, files: Files = REAL_FILES) -> None:
        self._files = files
        self.path = directory / FILE
        self.keyring = Keyring()

    def load(self) -> Keyring:
        """Read the file, if any. Raises DirectoryDamaged, DirectoryMismatch, StorageFailed."""
        with storage_errors("read", self.path):
            self.keyring = document.read(self._files, self.path, FILE, Keyring) or Keyring()
        return self.keyring

    def save(self, keyring: Keyring) -> None:
        """Write the file durably. Raises DiskFull, StorageFailed."""
        with storage_errors("write", self.path):
            document.write(self._files, self.path, FILE, keyring)
        self.keyring = keyring

    def new_key(self, name: str) -> OwnKey:
        """Generate a key with a self-signed certificate. Raises CredentialsError."""
        return OwnKey(*openssl.self_signed(name))

    def check(self, certificate: bytes) -> None:
        """Raise CredentialsError if members could not use this certificate."""
        tls.check_certificate(certificate)
