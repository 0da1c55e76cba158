"""Machines with the package: `host` has it installed, and `cluster` runs node1, node2 and node3.

`make test-system` builds the package and runs these tests. If machines cannot be booted here, the
tests are skipped, with the reason. If RAFTD_TESTS_REQUIRED is set, as in CI, the run fails instead.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.compatibility.upgrade import history
from tests.hosts.package import debian, earlier
from tests.hosts.package.ansible import Site
from tests.hosts.package.hosts import Hosts
from tests.hosts.package.loop_disks import loop_disk
from tests.hosts.package.machine import Machine
from tests.hosts.package.services import SERVICES

_HERE = Path(__file__).parent
_SHORT_ON_LATER_SYSTEMS = {
    *("test_package", "test_repository", "test_readme"),  # installation and upgrades
    *("test_etcd", "test_library", "test_sets"),  # the system's libraries, Python and systemd
}
"""CI runs the other modules only on the first Debian release."""
NEXT_VERSION = "99.0.0"
MEMBERS = """
allow_plaintext = true
[members]
node1 = "tcp://127.0.0.1:7001"
node2 = "tcp://127.0.0.1:7002"
node3 = "tcp://127.0.0.1:7003"
"""


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    reason = debian.why_not()
    for item in items:
        if _HERE in item.path.parents:
            # Each process of tests installs the package once in each system that it tests.
            suite = item.callspec.params["system"] if isinstance(item, pytest.Function) else ""
            item.add_marker(pytest.mark.xdist_group(f"{item.path.stem} {suite}"))
            if suite in debian.SUITES[1:] and item.path.stem not in _SHORT_ON_LATER_SYSTEMS:
                item.add_marker(pytest.mark.long)
            if reason is not None and os.environ.get(history.REQUIRED):
                raise pytest.UsageError(f"the package cannot be tested: {reason}")
            if reason is not None:
                item.add_marker(pytest.mark.skip(reason=reason))


@pytest.fixture(scope="session")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory with raftd.deb, with next.deb, a later version of it, and with the library."""
    directory = tmp_path_factory.mktemp("shared")
    directory.chmod(0o755)
    package = Path(os.environ[debian.PACKAGE])
    shutil.copy(package, directory / "raftd.deb")
    (library,) = package.parent.glob("python3-raftd_*.deb")
    shutil.copy(library, directory / "python3-raftd.deb")
    work = tmp_path_factory.mktemp("next")
    later = debian.next_version(directory / "raftd.deb", NEXT_VERSION, work)
    shutil.move(later, directory / "next.deb")
    return directory


@pytest.fixture(scope="session")
def systems() -> dict[str, Path]:
    return debian.systems()


@pytest.fixture(scope="session", params=debian.SUITES)
def system(request: pytest.FixtureRequest, systems: dict[str, Path]) -> Path:
    """A minimal Debian system."""
    return systems.get(request.param) or debian.system(request.param)


@pytest.fixture(scope="session")
def installed(
    system: Path, shared: Path, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Path]:
    """A minimal Debian system with the package."""
    with debian.installed(system, shared / "raftd.deb") as tree:
        yield tree


@pytest.fixture
def machine(system: Path, shared: Path, tmp_path: Path) -> Iterator[Machine]:
    with Machine(system, shared, tmp_path / "console.log") as machine:
        yield machine


@pytest.fixture
def host(installed: Path, shared: Path, tmp_path: Path) -> Iterator[Machine]:
    with Machine(installed, shared, tmp_path / "console.log") as machine:
        yield machine


@pytest.fixture
def cluster(host: Machine) -> Machine:
    for node in ("node1", "node2", "node3"):
        host.write(f"/etc/raftd/{node}.toml", MEMBERS)
    host.run("systemctl", "start", "raftd@node1", "raftd@node2", "raftd@node3")
    host.until("raftctl --node node1 status")
    return host


@pytest.fixture
def hosts(installed: Path, shared: Path, tmp_path: Path) -> Iterator[Hosts]:
    with Hosts.boot(installed, shared, tmp_path) as hosts:
        yield hosts


@pytest.fixture
def three_hosts(hosts: Hosts) -> Hosts:
    """node1, node2 and node3 run as one cluster, each on its own host."""
    hosts.form_cluster("--trust-network")
    return hosts


@pytest.fixture
def old_hosts(request, system, shared, tmp_path):
    """A cluster of three hosts with the release that the test gives as the parameter."""
    with (
        debian.installed(system, earlier.package_of(request.param)) as tree,
        Hosts.boot(tree, shared, tmp_path) as hosts,
    ):
        hosts.form_cluster("--trust-network")
        yield hosts


@pytest.fixture(scope="module")
def with_services(system, shared):
    """A Debian system with the package and with all of SERVICES."""
    tree = debian.system(system.name.partition("-")[0], *SERVICES, "curl", "iproute2", "procps")
    with debian.installed(tree, shared / "raftd.deb") as copy:
        yield copy


@pytest.fixture(scope="module")
def with_tools(system, shared):
    """A Debian system with the package, PostgreSQL and the `ip` command."""
    tree = debian.system(system.name.partition("-")[0], "postgresql", "iproute2")
    with debian.installed(tree, shared / "raftd.deb") as copy:
        yield copy


@pytest.fixture
def servers(with_tools, shared, tmp_path):
    """Like `three_hosts`, but the hosts also have PostgreSQL and the `ip` command."""
    with Hosts.boot(with_tools, shared, tmp_path) as hosts:
        hosts.form_cluster("--trust-network")
        yield hosts


@pytest.fixture
def site(system, shared, tmp_path):
    """Three hosts without the package, and a control host with Ansible and the example."""
    with Site.boot(system, shared, tmp_path) as site:
        yield site


@pytest.fixture
def disk() -> Iterator[str]:
    with loop_disk() as device:
        yield device
