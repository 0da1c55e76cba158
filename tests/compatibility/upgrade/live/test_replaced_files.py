"""Processes of the previous release keep working after an upgrade has replaced their files."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.compatibility.upgrade.history import PREVIOUS
from tests.compatibility.upgrade.releases import CURRENT, source
from tests.compatibility.upgrade.scenarios import cluster_of

WAITING_COMMANDS = (
    *("cluster.leader", "cluster.members", "cluster.reseed", "monitoring.events", "monitoring.top"),
    *("ha.disks", "ha.drain", "ha.elect", "ha.once", "ha.reboot", "ha.restart", "ha.units"),
    *("ha.units_add", "ha.units_hold", "ha.units_move", "ha.units_remove"),
    *("store.kv_watch", "store.lock", "store.log", "store.log_verify", "store.snapshot"),
)
"""The modules of the previous release's commands that can run for a long time."""


def install(release, library):
    """Copy the modules to `library` as the Debian package does."""
    for package in ("raftd", "raftctl"):
        ignored = shutil.ignore_patterns("__pycache__")
        shutil.copytree(source(release) / package, library / package, ignore=ignored)
    return library


def survive(directory, program, *words):
    """Run a program that replaces the previous release with this one, and return its output."""
    old, new = install(PREVIOUS, directory / "library"), install(CURRENT, directory / "new")
    command = [sys.executable, Path(__file__).with_name(program), *words, old, new]
    return subprocess.check_output(command, cwd=directory, text=True)


def late_imports(directory, modules):
    """Perform the late imports of the modules after an upgrade, and return the imported names."""
    return set(survive(directory, "survivor.py", modules).split())


@pytest.mark.parametrize(
    ("modules", "expected"),
    [
        ("raftd.ha.agent.main", set()),
        ("raftd.ha.address.main", set()),
        ("raftd.ha.fence.main", {"lock_memory"}),
        ("raftd.ha.disk.main raftd.ha.disk.replica raftd.ha.local.host", set()),
    ],
    ids=["agent", "address", "fence", "replica"],
)
def test_a_daemon_loads_only_the_listed_names_later(tmp_path, modules, expected):
    assert late_imports(tmp_path, modules) == expected


def test_a_command_loads_nothing_later(tmp_path):
    modules = " ".join(f"raftctl.commands.{command}" for command in WAITING_COMMANDS)
    assert late_imports(tmp_path, modules) == set()


def test_a_program_can_use_the_rest_of_the_library_after_the_upgrade(tmp_path):
    with cluster_of(PREVIOUS, 1).start() as cluster:
        node = cluster.wait_for_leader()
        for loaded in ("nothing", "Client", "AsyncClient"):
            output = survive(tmp_path / loaded, "library_survivor.py", loaded, node.socket)
            assert output.split() == ["Client", "AsyncClient"]
