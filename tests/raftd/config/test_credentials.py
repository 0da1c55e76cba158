"""A node refuses to start with certificates that its peers would reject, and says why."""

from __future__ import annotations

import os
import pwd
import subprocess
import time
from pathlib import Path

import pytest

from raftd.config.credentials import CredentialsError, TlsFiles, load
from tests.support.certificates import files, make, needs_openssl, revoke

pytestmark = needs_openssl


@pytest.fixture
def place(tmp_path: Path) -> Path:
    make(tmp_path, "node1", "node2")
    return tmp_path


def refusal(given: TlsFiles, name: str = "node1") -> str:
    with pytest.raises(CredentialsError) as caught:
        load(given, name)
    return str(caught.value)


def test_good_files_are_loaded(place: Path) -> None:
    own = load(files(place, "node1"), "node1")
    assert own.authority == (place / "ca.pem").read_text()
    assert own.certificate == (place / "node1.pem").read_text()
    assert own.key == (place / "node1.key").read_text()


def test_a_certificate_for_another_node_is_refused(place: Path) -> None:
    assert refusal(files(place, "node2")).startswith(
        f"{place}/node2.pem: peers would reject it: Hostname mismatch"
    )


@pytest.mark.parametrize("name", [".x", "a..b"])
def test_a_name_that_cannot_be_in_a_certificate_is_refused(place: Path, name: str) -> None:
    assert f"{name!r} cannot be used in a certificate" in refusal(files(place, "node1"), name)


@pytest.mark.system
def test_a_common_name_other_than_the_node_is_refused(place: Path) -> None:
    (place / "form").write_text("subjectAltName = DNS:node1\n")
    script = """
    openssl req -new -key node1.key -subj /O=node1/CN=host1 -out request &&
    openssl x509 -req -in request -extfile form -CA ca.pem -CAkey ca.key -set_serial 7 >node1.pem
    """
    subprocess.run(script, shell=True, cwd=place, check=True, capture_output=True)
    assert refusal(files(place, "node1")) == (
        f"{place}/node1.pem: peers would reject it: its common name is 'host1', not node1"
    )


@pytest.mark.system
def test_an_expired_certificate_gives_a_warning(place: Path) -> None:
    """The clock may be wrong, and may be corrected while the node runs."""
    (place / "form").write_text("subjectAltName = DNS:node1\n")
    script = """
    openssl req -new -key node1.key -subj /CN=node1 -out request &&
    openssl x509 -req -in request -extfile form -CA ca.pem -CAkey ca.key -set_serial 7 -days -1 \\
        >node1.pem
    """
    subprocess.run(script, shell=True, cwd=place, check=True, capture_output=True)
    warning = load(files(place, "node1"), "node1").warning
    assert warning is not None
    assert warning.startswith(f"{place}/node1.pem: certificate has expired: renew it")


def test_a_certificate_that_expires_soon_gives_a_warning(place: Path, monkeypatch) -> None:
    own = load(files(place, "node1"), "node1")
    assert own.warning is None
    end = time.time() + 3650 * 86_400
    monkeypatch.setattr(time, "time", lambda: end - 12.2 * 86_400)
    assert own.warning == (
        f"{place}/node1.pem: certificate expires in 12 days: renew it, then run `raftctl reload`"
    )
    monkeypatch.setattr(time, "time", lambda: end + 1)
    assert "certificate has expired" in (own.warning or "")


def test_a_certificate_from_another_authority_is_refused(place: Path) -> None:
    make(place / "other", "node1")
    own = TlsFiles(place / "other/ca.pem", place / "node1.pem", place / "node1.key")
    assert "peers would reject it" in refusal(own)


@pytest.mark.system
def test_a_certificate_for_servers_only_is_refused(place: Path) -> None:
    (place / "form").write_text("extendedKeyUsage = serverAuth\nsubjectAltName = DNS:node1\n")
    script = """
    openssl req -new -key node1.key -subj /CN=node1 -out request &&
    openssl x509 -req -in request -extfile form -CA ca.pem -CAkey ca.key -set_serial 7 >node1.pem
    """
    subprocess.run(script, shell=True, cwd=place, check=True, capture_output=True)
    assert "unsuitable certificate purpose" in refusal(files(place, "node1"))


def test_the_key_of_another_certificate_is_refused(place: Path) -> None:
    mixed = TlsFiles(place / "ca.pem", place / "node1.pem", place / "node2.key")
    assert refusal(mixed).startswith(f"{place}/node2.key: does not match {place}/node1.pem")


@pytest.mark.parametrize("mode", [0o640, 0o604, 0o444])
def test_a_key_that_other_users_can_read_is_refused(place: Path, mode: int) -> None:
    """Members of the node's group may use its socket, but must not be able to act as the node."""
    key = place / "node1.key"
    os.chown(key, -1, os.getegid() or 64_999)
    key.chmod(mode)
    user = "raftd" if os.geteuid() == 0 else pwd.getpwuid(os.geteuid()).pw_name
    assert refusal(files(place, "node1")) == (
        f"{key}: other users can read this key; run: chown {user} {key}; chmod 400 {key}"
    )


@pytest.mark.skipif(os.geteuid() != 0, reason="to give files away takes root")
def test_a_key_from_systemd_is_accepted(place: Path) -> None:
    """With LoadCredential=, the key belongs to root's group, and an access control list admits the
    user."""
    os.chown(place / "node1.key", 0, 0)
    (place / "node1.key").chmod(0o440)
    load(files(place, "node1"), "node1")


@pytest.mark.system
def test_a_key_with_a_password_is_refused_without_asking_for_it(place: Path) -> None:
    command = (
        "openssl ec -in node1.key -aes128 -passout pass:secret -out locked && mv locked node1.key"
    )
    subprocess.run(command, shell=True, cwd=place, check=True, capture_output=True)
    assert "is protected by a password" in refusal(files(place, "node1"))


@pytest.mark.parametrize("which", ["ca.pem", "node1.pem", "node1.key"])
def test_a_missing_or_wrong_file_is_named(place: Path, which: str) -> None:
    given = files(place, "node1")
    (place / which).write_text("no PEM\n")
    assert str(place) in refusal(given)
    (place / which).write_bytes(b"\xff\xfe")
    assert refusal(given).startswith(f"{place}/{which}: has no ")
    assert "in PEM format (it is in UTF-16; save it as UTF-8)" in refusal(given)
    (place / which).unlink()
    os.mkfifo(place / which)
    assert refusal(given).startswith(f"{place}/{which}: is not a regular file")
    (place / which).unlink()
    assert refusal(given).startswith(
        f"{place}/{which}: cannot be read (No such file or directory); copy it from the host"
    )


def test_revoked_certificates_are_refused(place: Path) -> None:
    revoke(place, "node2")
    assert load(files(place, "node1"), "node1").revoked == (place / "crl.pem").read_text()
    assert "peers would reject it: certificate revoked" in refusal(files(place, "node2"), "node2")
    (place / "crl.pem").write_text("no PEM\n")
    assert refusal(files(place, "node1")).startswith(
        f"{place}/crl.pem: has no revocation list in PEM format"
    )
