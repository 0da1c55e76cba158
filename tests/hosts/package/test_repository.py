"""A host installs and upgrades raftd from an apt repository, with the commands in install.md."""

from __future__ import annotations

import re
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftd import __version__
from tests.hosts.package.conftest import NEXT_VERSION
from tests.hosts.package.machine import Machine
from tests.hosts.package.pages import DOCS
from tests.support.signing import Keyring, temporary_keyring

pytestmark = pytest.mark.system
PORT = 8080


@pytest.fixture(scope="module")
def keyring() -> Iterator[Keyring]:
    with temporary_keyring() as keyring:
        yield keyring


@pytest.fixture
def repository(machine: Machine, shared: Path) -> Iterator[Path]:
    """An empty directory that an unprivileged web server serves on the machine's loopback."""
    with tempfile.TemporaryDirectory(dir=shared) as name:
        directory = Path(name)
        directory.chmod(0o755)
        machine.sh("rm -f /etc/apt/sources.list /etc/apt/sources.list.d/*")  # It has no network.
        server = f"python3 -m http.server --bind 127.0.0.1 -d /shared/{directory.name} {PORT}"
        machine.sh(f"systemd-run --uid=nobody {server}")
        machine.until(f"bash -c ': </dev/tcp/127.0.0.1/{PORT}'")
        yield directory


def follow(machine: Machine, heading: str, checksum: str = "") -> subprocess.CompletedProcess[str]:
    """Run the commands of one section of install.md, and answer apt's question with yes."""
    section = (
        (DOCS / "install/install.md")
        .read_text()
        .partition(f"# {heading}\n")[2]
        .partition("\n##")[0]
    )
    (script,) = re.findall(r"```sh\n(.*?)```", section, re.DOTALL)
    variables = (f"URL=http://127.0.0.1:{PORT}", f"KEY_SHA256={checksum}")
    done = machine.run(
        "env", *variables, "sh", "-ec", f"exec 2>&1\n{script}", text="y\n", check=False
    )
    print(done.stdout)
    return done


def install(machine: Machine, checksum: str) -> subprocess.CompletedProcess[str]:
    return follow(machine, "Install from an apt repository", checksum)


def upgrade(machine: Machine) -> subprocess.CompletedProcess[str]:
    return follow(machine, "Upgrade from the repository")


def test_a_host_installs_and_upgrades_from_the_repository(
    machine: Machine, repository: Path, keyring: Keyring, shared: Path
) -> None:
    checksum = keyring.publish(repository, shared / "raftd.deb", shared / "python3-raftd.deb")
    done = install(machine, checksum)
    assert done.returncode == 0
    assert not re.search(r"^[WE]: |^(Warning|Error): ", done.stdout, re.MULTILINE)
    assert machine.out("raftctl", "--version") == f"raftctl {__version__}"
    first = machine.out("dpkg-query", "--show", "--showformat=${Version}", "raftd")
    machine.run("apt-get", "install", "--yes", "python3-raftd")
    machine.run("systemctl", "start", "raftd@node1")
    machine.until("raftctl kv put kept 1")

    keyring.publish(repository, shared / "next.deb")
    assert upgrade(machine).returncode == 0
    assert machine.out("raftctl", "--version") == f"raftctl {NEXT_VERSION}"
    machine.run("systemctl", "restart", "raftd@node1")
    machine.until(f"""raftctl -o json status | grep -F '"version":"{NEXT_VERSION}"'""")
    assert machine.until("raftctl kv get kept") == "1"

    machine.run("apt-get", "clean")
    machine.run("apt-get", "install", "--yes", "--allow-downgrades", f"raftd={first}")
    assert machine.out("raftctl", "--version") == f"raftctl {__version__}"

    assert follow(machine, "Remove the repository").returncode == 0
    assert NEXT_VERSION not in machine.out("apt-cache", "policy", "raftd")


def test_apt_refuses_another_key_and_a_changed_package(
    machine: Machine, repository: Path, keyring: Keyring, shared: Path
) -> None:
    checksum = keyring.publish(repository, shared / "raftd.deb")
    public_key = repository / "raftd.asc"
    trusted = public_key.read_bytes()

    def assert_refused(reason: str) -> None:
        done = install(machine, checksum)
        assert done.returncode != 0
        assert re.search(reason, done.stdout)
        assert not (machine.disk / "usr/lib/raftd").exists()

    public_key.unlink()
    keyring.publish(repository, key=keyring.other_key)
    assert_refused(r"raftd\.asc +Hash Sum mismatch")  # The server offers the other key.
    assert not (machine.disk / "etc/apt/keyrings/raftd.asc").exists()
    public_key.write_bytes(trusted)
    assert_refused(f"(NO_PUBKEY |Missing key .*){keyring.other_key[-16:]}")

    keyring.publish(repository)
    (package,) = repository.glob("pool/*.deb")
    original = package.read_bytes()
    # Byte 24 is in the time stamp of the first member, so dpkg would still accept the package.
    package.write_bytes(original[:24] + bytes([original[24] ^ 1]) + original[25:])
    assert_refused(r"\.deb +Hash Sum mismatch")

    package.write_bytes(original)
    assert install(machine, checksum).returncode == 0
    assert (machine.disk / "usr/lib/raftd").exists()
