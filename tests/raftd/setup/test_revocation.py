"""`raftd certificates --revoke`: with its list, nodes reject a removed member's certificates."""

from __future__ import annotations

import re
import ssl
import subprocess
import time
from pathlib import Path

import pytest

from tests.raftd.setup.handshakes import copied, refusal
from tests.support.certificates import ask, make, needs_openssl

pytestmark = needs_openssl


@pytest.fixture
def place(tmp_path: Path) -> Path:
    make(tmp_path / "tls", "node1", "node2", "node3")
    return tmp_path / "tls"


def test_only_revoked_certificates_are_refused(place: Path) -> None:
    old = copied(place, "node3")
    said = make(place, "--revoke", "node3").output
    assert f"\n  raftctl members revoke {place}/crl.pem\n" in said
    assert refusal(place, old, "node3") == "certificate revoked"
    assert refusal(place, place, "node2") is None


def test_a_new_certificate_for_the_same_name_is_accepted(place: Path) -> None:
    old = copied(place, "node3")
    make(place, "--revoke", "node3")
    make(place, "node3")
    assert refusal(place, place, "node3") is None
    make(place, "--revoke", "node2")
    assert refusal(place, place, "node3") is None
    assert refusal(place, old, "node3") == "certificate revoked"


def test_new_hosts_need_the_list(place: Path) -> None:
    make(place, "--revoke", "node3")
    assert f"tar -C {place} -cf - ca.pem crl.pem node4.pem node4.key" in make(place, "node4").output


def test_the_list_has_all_certificates_that_were_ever_revoked(place: Path) -> None:
    """If a name's certificate was renewed, the list contains all its certificates."""
    old = [copied(place, "node2")]
    make(place, "--renew", "node2")
    old += [copied(place, "node2"), copied(place, "node3")]
    make(place, "--revoke", "node2")
    make(place, "--revoke", "node3")
    make(place, "--revoke", "node3")
    assert [refusal(place, own, own.name[:5]) for own in old] == ["certificate revoked"] * 3


def test_the_list_is_valid_as_long_as_the_authority(place: Path) -> None:
    """With an expired list, nodes would reject everybody."""
    make(place, "--revoke", "node3")
    command = ["openssl", "x509", "-noout", "-enddate", "-in", str(place / "ca.pem")]
    said = subprocess.run(command, check=True, capture_output=True, text=True).stdout
    end = ssl.cert_time_to_seconds(said.strip().partition("=")[2])
    command = ["openssl", "crl", "-noout", "-lastupdate", "-nextupdate"]
    command += ["-in", str(place / "crl.pem")]
    said = subprocess.run(command, check=True, capture_output=True, text=True).stdout
    since, until = map(ssl.cert_time_to_seconds, re.findall("=(.*)", said))
    assert since < time.time() - 23 * 3600
    assert until >= end


def test_revoking_an_unknown_certificate_is_refused(place: Path, tmp_path: Path) -> None:
    done = ask(place, "--revoke", "node3", "node4")
    assert (done.exit_code, done.output) == (
        64,
        f"error: {place}/ca.issued: this CA has not issued a certificate for node4\n",
    )
    assert not (place / "crl.pem").exists()
    done = ask(tmp_path / "other", "--revoke", "node3")
    assert done.exit_code == 64
    assert f"error: {tmp_path}/other/ca.pem is missing; restore it, or" in done.output
    assert not (tmp_path / "other").exists()
    assert ask(place, "--revoke", "--renew", "node3").exit_code == 64
