"""`raftd certificates` makes files that nodes accept, from one authority."""

from __future__ import annotations

import os
import pwd
import re
import ssl
import subprocess
import time
from pathlib import Path

import pytest
from click.testing import CliRunner

from raftd.cli import cli
from tests.support.certificates import ask, make, needs_openssl, of

pytestmark = needs_openssl


def test_each_node_gets_a_certificate_from_the_same_authority(tmp_path: Path) -> None:
    said = make(tmp_path / "tls", "node1", "n_2.x", "192.0.2.3").output
    place = tmp_path / "tls"
    for name in ("node1", "n_2.x", "192.0.2.3"):
        assert of(place, name).warning is None, "valid for years"
        assert (
            f"tar -C {place} -cf - ca.pem {name}.pem {name}.key | ssh root@HOST-OF-{name}" in said
        )
        assert (place / f"{name}.key").stat().st_mode & 0o007 == 0
    assert (place / "ca.key").stat().st_mode & 0o077 == 0
    suffixes = [".issued"] + [".key"] * 4 + [".pem"] * 4
    assert sorted(path.suffix for path in place.iterdir()) == suffixes


@pytest.mark.skipif(os.geteuid() != 0, reason="to give files away takes root")
def test_a_key_that_root_creates_belongs_to_the_services_user(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftd.config.credentials.SERVICE_USER", "nobody")
    make(tmp_path, "node1")
    found = {path.name: path.stat() for path in tmp_path.glob("*.key")}
    assert found["node1.key"].st_uid == pwd.getpwnam("nobody").pw_uid
    assert found["node1.key"].st_mode & 0o777 == 0o400
    assert (found["ca.key"].st_uid, found["ca.key"].st_mode & 0o777) == (0, 0o600)


def test_certificates_are_valid_since_yesterday(tmp_path: Path) -> None:
    make(tmp_path, "node1")
    for name in ("ca", "node1"):
        command = ["openssl", "x509", "-noout", "-startdate", "-in", str(tmp_path / f"{name}.pem")]
        said = subprocess.run(command, check=True, capture_output=True, text=True).stdout
        since = ssl.cert_time_to_seconds(said.strip().partition("=")[2])
        assert since < time.time() - 23 * 3600


@pytest.mark.long
def test_existing_certificates_are_kept_unless_they_are_renewed(
    tmp_path: Path, monkeypatch
) -> None:
    make(tmp_path, "node1")
    before = of(tmp_path, "node1").certificate
    assert f"{tmp_path}/node1.pem  exists; use --renew" in make(tmp_path, "node1", "node2").output
    assert of(tmp_path, "node1").certificate == before
    authority = of(tmp_path, "node1").authority
    assert of(tmp_path, "node2").authority == authority
    make(tmp_path, "--renew", "--days", "10", "node1")
    renewed = of(tmp_path, "node1")
    assert renewed.authority == authority
    assert renewed.certificate != before
    assert renewed.warning is None
    later = time.time() + 7.6 * 86_400
    monkeypatch.setattr(time, "time", lambda: later)
    assert renewed.warning is not None
    assert re.search(r"node1.pem: certificate expires in 2 days: renew it", renewed.warning)


def test_an_authority_without_its_key_is_not_replaced(tmp_path: Path) -> None:
    make(tmp_path, "node1")
    (tmp_path / "ca.key").unlink()
    done = ask(tmp_path, "node2")
    assert (done.exit_code, done.output) == (
        64,
        f"error: {tmp_path}/ca.key is missing; restore it, or choose another --directory\n",
    )
    assert not (tmp_path / "node2.pem").exists()


@pytest.mark.parametrize("name", ["a..b", "...", ".x"])
def test_a_name_that_cannot_be_in_a_certificate_creates_nothing(tmp_path: Path, name: str) -> None:
    done = ask(tmp_path / "a", "node1", name)
    assert done.exit_code == 64
    assert f"{name!r} cannot be used in a certificate" in done.output
    assert not (tmp_path / "a").exists()


@pytest.mark.system
def test_the_files_reach_the_other_hosts_with_the_commands_that_it_prints(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The second host must not create its own authority."""
    etc, other = tmp_path / "etc", tmp_path / "other"
    (tmp_path / "ssh").write_text('#!/bin/sh\necho "$1" >>"$0.log"\nexec sh -c "$2"\n')
    (tmp_path / "ssh").chmod(0o755)
    monkeypatch.setattr("raftd.config.places.configuration_directory", lambda: etc)
    monkeypatch.setattr("raftd.setup.hosts.is_here", lambda url: "localhost" in url)
    monkeypatch.setattr("raftd.config.places.SYSTEM_CONFIGURATION", other)
    monkeypatch.setattr("raftd.config.credentials.SERVICE_USER", pwd.getpwuid(os.geteuid()).pw_name)
    nodes = ["node1=localhost", "node2=192.0.2.2", "node3=2001:db8::3"]
    made = CliRunner().invoke(cli, ["init", "--tls", *nodes])
    assert made.exit_code == 0, made.output
    said = CliRunner().invoke(cli, ["certificates", "node1", "node2", "node3"]).output
    assert "This is a new certificate authority" in said
    commands = re.findall(r"^  tar .*\n    .*$", said, re.MULTILINE)
    path = f"{tmp_path}:{os.environ['PATH']}"
    subprocess.run(["sh", "-ec", "\n".join(commands)], check=True, env={"PATH": path})
    assert (tmp_path / "ssh.log").read_text().split() == ["root@192.0.2.2", "root@2001:db8::3"]
    assert not (other / "tls" / "ca.key").exists()
    for name in ("node2", "node3"):
        assert of(other / "tls", name).authority == of(etc / "tls", name).authority
    again = CliRunner().invoke(cli, ["certificates", "node4"]).output
    assert "new certificate authority" not in again
    assert "root@HOST-OF-node4" in again


def test_wrong_arguments_are_refused_and_change_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert ask(tmp_path).exit_code == 64, "no name is given"
    done = ask(tmp_path / "a", "node1", "../node2")
    assert done.exit_code == 64
    assert "'../node2' is not a valid name" in done.output
    assert not (tmp_path / "a").exists()
    make(tmp_path / "c", "node1")
    before = of(tmp_path / "c", "node1").authority
    done = ask(tmp_path / "c", "--renew", "ca")
    assert done.exit_code == 64
    assert "the name ca is reserved" in done.output
    assert of(tmp_path / "c", "node1").authority == before
    (tmp_path / "file").touch()
    assert ask(tmp_path / "file" / "below", "node1").output.endswith("below: Not a directory\n")
    monkeypatch.setenv("PATH", str(tmp_path))
    done = ask(tmp_path / "b", "node1")
    assert (done.exit_code, done.output) == (
        1,
        "error: openssl is not installed; run: apt install openssl\n",
    )
