"""Creates certificates for tests with `raftd certificates`, as users do. Needs openssl(1)."""

from __future__ import annotations

import shutil
import ssl
import subprocess
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from raftd.cli import cli
from raftd.config import credentials
from raftd.config.credentials import Credentials, TlsFiles

needs_openssl = pytest.mark.skipif(
    shutil.which("openssl") is None, reason="openssl makes certificates: apt install openssl"
)


def make(directory: Path, *words: str) -> Result:
    """Run `raftd certificates`, which must succeed."""
    done = ask(directory, *words)
    assert done.exit_code == 0, done.output
    return done


def ask(directory: Path, *words: str) -> Result:
    """Run `raftd certificates`."""
    return CliRunner().invoke(cli, ["certificates", "--directory", str(directory), *words])


def revoke(directory: Path, *names: str) -> None:
    """Create crl.pem, the authority's list of revoked certificates, with those of `names`."""
    (directory / "form").write_text(
        "[ca]\ndefault_ca = issuing\n[issuing]\ndatabase = issued\ndefault_md = sha256\n"
    )
    (directory / "issued").touch()
    ca = ["openssl", "ca", "-config", "form", "-cert", "ca.pem", "-keyfile", "ca.key"]
    for name in names:
        subprocess.run([*ca, "-revoke", f"{name}.pem"], cwd=directory, check=True)
    done = ["-gencrl", "-crldays", "7300", "-out", "crl.pem"]
    subprocess.run([*ca, *done], cwd=directory, check=True)


def files(directory: Path, name: str) -> TlsFiles:
    return TlsFiles(directory / "ca.pem", directory / f"{name}.pem", directory / f"{name}.key")


def client_of(directory: Path, name: str) -> ssl.SSLContext:
    """A context that connects with the certificate of `name`."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(directory / "ca.pem")
    context.load_cert_chain(directory / f"{name}.pem", directory / f"{name}.key")
    return context


def of(directory: Path, name: str) -> Credentials:
    """Return the files of the node `name` that `make` has created."""
    return credentials.load(files(directory, name), name)
