"""The package on a host: upgrade, removal, a second installation, and purge."""

from __future__ import annotations

import re

from raftd import __version__
from tests.hosts.package.conftest import MEMBERS, NEXT_VERSION
from tests.hosts.package.machine import Machine
from tests.support.paths import REPOSITORY
from tests.support.waiting import wait_until


def test_an_upgrade_restarts_no_node_and_keeps_the_data_and_configuration(cluster: Machine) -> None:
    cluster.until("raftctl --node node1 kv put kept 1")
    configuration = cluster.sh("cat /etc/raftd/node1.toml")
    before = pids(cluster)
    said = cluster.out("apt-get", "install", "--yes", "/shared/next.deb")
    assert pids(cluster) == before
    assert "still running the previous version: raftd@node1 raftd@node2 raftd@node3" in said
    assert cluster.sh("cat /etc/raftd/node1.toml") == configuration
    versions = cluster.out("raftctl", "--node", "node1", "version")
    assert NEXT_VERSION in versions
    assert cluster.until("raftctl --node node1 kv get kept") == "1"
    for node in ("node1", "node2", "node3"):
        cluster.run("systemctl", "restart", f"raftd@{node}")
        cluster.until(f"raftctl --node {node} kv put {node} restarted")
    assert cluster.until("raftctl --node node2 kv get kept") == "1"
    status, version = "raftctl --node node1 -o json status", f'"version":"{NEXT_VERSION}"'
    wait_until(lambda: cluster.until(status).count(version) == 3, "all report the new version")


def test_an_upgrade_starts_nothing_that_was_stopped(host):
    host.write("/etc/systemd/system/app.service", "[Service]\nExecStart=sleep infinity\n")
    host.run("systemctl", "enable", "--now", "raftd@node1", "raftd-elect@app")
    host.until("systemctl is-active app")
    host.run("systemctl", "stop", "raftd-elect@app", "raftd@node1")
    host.run("apt-get", "install", "--yes", "/shared/next.deb")
    for unit in ("raftd@node1", "raftd-elect@app", "app"):
        assert host.show(unit, "ActiveState") == "inactive", unit


def pids(cluster: Machine) -> list[str]:
    return [cluster.show(f"raftd@node{n}", "MainPID") for n in (1, 2, 3)]


def test_a_removal_keeps_the_data_and_a_purge_keeps_only_the_backups(machine: Machine) -> None:
    host = machine
    host.run("apt-get", "install", "--yes", "/shared/raftd.deb")
    for unit in ("raftd@node1", "raftd-reboot", "raftd-reboot.timer"):
        assert host.show(unit, "ActiveState") == "inactive", "nothing starts by itself"
    host.run("systemctl", "enable", "--now", "raftd@node1")
    host.until("raftctl kv put kept 1")
    timers = ("raftd-backup@node1.timer", "raftd-reboot.timer")
    host.run("systemctl", "enable", "--now", *timers)
    host.run("apt-get", "remove", "--yes", "raftd")
    for unit in ("raftd@node1", *timers):
        assert host.show(unit, "ActiveState") == "inactive", unit
    host.run("test", "-e", "/etc/raftd/node1.toml", "-a", "-d", "/var/lib/raftd/node1/wal")
    assert host.sh("ls /usr/lib/raftd 2>/dev/null || true") == ""

    host.run("apt-get", "install", "--yes", "/shared/raftd.deb")
    assert host.until("raftctl kv get kept") == "1", "the node is still enabled"

    host.sh("mkdir -p /var/backups/raftd/node1 && echo x >/var/backups/raftd/node1/saved.db")
    host.run("apt-get", "purge", "--yes", "raftd")
    left = host.sh("find / /run -xdev -name '*raftd*' -not -path '/proc/*' 2>/dev/null | sort")
    allowed = (
        *("/var/backups/raftd", "/var/lib/apt", "/var/lib/systemd", "/var/log", "/var/tmp"),
        *("/tmp/systemd-private", "/var/cache", "/sys/"),
    )
    assert [path for path in left.splitlines() if not path.startswith(allowed)] == []
    assert host.sh("cat /var/backups/raftd/node1/saved.db") == "x"
    assert "raftd" not in host.sh("ls /var/lib/systemd/timers")


def test_a_configuration_that_was_removed_comes_back_only_after_a_purge(host: Machine) -> None:
    configurations = "ls /etc/raftd"
    host.sh("rm /etc/raftd/node1.toml")
    host.run("apt-get", "install", "--yes", "/shared/next.deb")
    assert host.sh(configurations) == ""
    host.run("apt-get", "remove", "--yes", "raftd")
    host.run("apt-get", "install", "--yes", "/shared/raftd.deb")
    assert host.sh(configurations) == ""
    host.run("apt-get", "purge", "--yes", "raftd")
    host.run("apt-get", "install", "--yes", "/shared/raftd.deb")
    assert host.sh(configurations) == "node1.toml"


def test_a_host_that_has_a_configuration_gets_no_other_one(machine: Machine) -> None:
    machine.run("mkdir", "/etc/raftd")
    machine.write("/etc/raftd/node2.toml", MEMBERS)
    for package in ("raftd.deb", "next.deb"):
        machine.run("apt-get", "install", "--yes", f"/shared/{package}")
        assert machine.sh("ls /etc/raftd") == "node2.toml"


def test_init_removes_the_trial_configuration(host: Machine) -> None:
    host.run("apt-get", "install", "--yes", "/shared/next.deb")
    said = host.out("raftd", "init", "--trust-network", "node1=192.0.2.1", "node2=127.0.0.1")
    assert "/etc/raftd/node1.toml  removed" in said
    assert host.sh("ls /etc/raftd") == "node2.toml"


def test_other_python_programs_do_not_see_the_modules_of_the_package(host: Machine) -> None:
    for module in ("raftd", "trio", "click", "msgspec"):
        done = host.run("python3", "-c", f"import {module}", check=False)
        assert "ModuleNotFoundError" in done.stderr, module
    # and other programs' modules do not disturb raftd
    host.sh(
        "mkdir -p /tmp/x && cd /tmp/x && echo 'raise SystemExit(9)' >click.py && raftd --version"
    )
    paths = host.sh("PYTHONPATH=/tmp/x raftctl --version; PYTHONPATH=/tmp/x raftd --version")
    assert paths == f"raftctl {__version__}\nraftd {__version__}"


def test_the_package_has_no_tls_library_of_its_own(host: Machine) -> None:
    script = (
        "import sys; sys.path.insert(0, '/usr/lib/raftd'); from pynng import ffi, lib;"
        " print(ffi.string(lib.nng_tls_engine_name()).decode())"
    )
    found = host.out("python3", "-I", "-B", "-c", script)
    assert found == "none"


def test_the_package_lists_exactly_the_libraries_that_it_bundles(host: Machine) -> None:
    lines = host.out("grep", "-v", "^#", "/usr/share/raftd/bundled-libraries.txt").splitlines()
    rows = [line.split(maxsplit=2) for line in lines]
    listed = {name: version for name, version, _ in rows}
    script = (
        "import sys; sys.path.insert(0, '/usr/lib/raftd'); from pynng import ffi, lib;"
        " print(ffi.string(lib.nng_version()).decode())"
    )
    assert listed.pop("nng") == host.out("python3", "-I", "-B", "-c", script)
    lock = (REPOSITORY / "packaging/requirements.txt").read_text()
    assert listed.items() <= set(re.findall(r"^(\S+)==(\S+)", lock, re.MULTILINE))

    def libraries(pattern: str) -> set[str]:
        """Return the libraries that have an installed file whose name matches `pattern`."""
        paths = host.sh(f"cd /usr/lib/raftd; find * -name '{pattern}'").splitlines()
        modules = {path.partition("/")[0].removesuffix(".py") for path in paths}
        names = {"attr": "attrs", "google": "protobuf"}
        return {names.get(each, each.replace("_", "-")) for each in modules - {"raftd", "raftctl"}}

    assert listed.keys() == libraries("*.py")
    assert {name for name, _, kind in rows if "C extension" in kind} == libraries("*.so")


def test_the_modules_are_compiled_so_that_commands_start_quickly(host: Machine) -> None:
    count = host.sh("find /usr/lib/raftd/raftctl -name '*.pyc' | wc -l")
    assert int(count) > 10


def test_man_pages_and_completions_are_installed(host: Machine) -> None:
    listed = host.sh("dpkg -L raftd")
    for path in (
        "/usr/share/man/man8/raftd.8.gz",
        "/usr/share/man/man1/raftctl.1.gz",
        "/usr/share/man/man5/raftd.toml.5.gz",
        "/usr/share/bash-completion/completions/raftctl",
        "/usr/share/zsh/vendor-completions/_raftctl",
        "/usr/share/fish/vendor_completions.d/raftctl.fish",
    ):
        assert path in listed


def test_completion_offers_the_members_and_keys_of_a_running_cluster(cluster: Machine) -> None:
    cluster.until("raftctl --node node1 kv put app/mode blue")

    def completed(words: str, count: int) -> list[str]:
        script = f"COMP_WORDS='{words}' COMP_CWORD={count} _RAFTCTL_COMPLETE=bash_complete raftctl"
        # It offers nothing if the node takes over half a second to answer.
        offers = cluster.until(f"{script} | grep .")
        return [line.partition(",")[2] for line in offers.splitlines()]

    assert completed("raftctl --node n", 2) == ["node1", "node2", "node3"]
    assert completed("raftctl --node node1 leader transfer n", 5) == ["node1", "node2", "node3"]
    assert completed("raftctl --node node1 kv get app/", 5) == ["app/mode"]
