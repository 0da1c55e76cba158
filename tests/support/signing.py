"""Throwaway signing keys, and the release script that uses them."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.paths import REPOSITORY

SCRIPT = REPOSITORY / "packaging" / "release.py"


class Keyring:
    """A GnuPG home directory with two keys that have no passphrase."""

    def __init__(self, home: str) -> None:
        self.home = home
        self.key, self.other_key = self.generate("raftd test"), self.generate("another signer")

    def run(self, *command: str | Path) -> subprocess.CompletedProcess[str]:
        environment = os.environ | {"GNUPGHOME": self.home}
        return subprocess.run(command, env=environment, capture_output=True, text=True, check=False)

    def generate(self, name: str, *options: str) -> str:
        """Generate a key as docs/design/releasing.md recommends. Return its fingerprint."""
        gpg = ("gpg", "--batch", "--status-fd=1", "--passphrase=", *options)
        done = self.run(*gpg, "--quick-generate-key", name, "ed25519", "sign", "3y")
        assert done.returncode == 0, done.stderr
        return re.findall(r"KEY_CREATED P (\w+)", done.stdout)[0]

    def try_to_publish(
        self, repository: Path, *packages: Path, key: str = ""
    ) -> subprocess.CompletedProcess[str]:
        options = ("--key", key or self.key, "--repository", repository)
        return self.run(sys.executable, SCRIPT, "publish", *options, *packages)

    def publish(self, repository: Path, *packages: Path, key: str = "") -> str:
        """Add packages to a repository. Return the checksum of the key, as the script prints it."""
        done = self.try_to_publish(repository, *packages, key=key)
        assert done.returncode == 0, done.stderr
        return re.findall(r"KEY_SHA256=(\w+)", done.stdout)[0]


@contextmanager
def temporary_keyring() -> Iterator[Keyring]:
    for tool in ("gpg", "gpg-agent", "gpgv", "apt-ftparchive"):
        if shutil.which(tool) is None:
            pytest.skip(f"{tool} is not installed: apt install gnupg gpgv apt-utils")
    # The path of pytest's own temporary directory can be too long for gpg-agent's socket.
    with tempfile.TemporaryDirectory(prefix="raftd-gpg-", ignore_cleanup_errors=True) as home:
        try:
            yield Keyring(home)
        finally:
            subprocess.run(["gpgconf", "--homedir", home, "--kill", "gpg-agent"], check=True)
