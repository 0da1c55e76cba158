"""Processes of earlier releases keep working after an upgrade has replaced their files."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.compatibility.upgrade.releases import (
    CURRENT,
    V0_2_0,
    V0_3_0,
    V0_4_0,
    V0_5_0,
    V0_6_0,
    V0_7_0,
    marked_long,
    source,
)
from tests.compatibility.upgrade.scenarios import cluster_of

SYSTEMCTL = "#!/bin/sh\necho Id=raftd@node1.service; echo ActiveState=inactive\n"
WAITING_COMMANDS = (
    *("cluster.leader", "cluster.members", "cluster.reseed", "monitoring.events", "monitoring.top"),
    *("ha.disks", "ha.drain", "ha.elect", "ha.once", "ha.reboot", "ha.restart", "ha.units"),
    *("ha.units_add", "ha.units_hold", "ha.units_remove"),
    *("store.kv_watch", "store.lock", "store.log", "store.snapshot"),
)
"""The modules of the commands of 0.5.0 to 0.7.0 that can run for a long time."""
WAITING_SINCE_0_7 = ("ha.units_move", "store.log_verify")


def install(release, library):
    """Copy the modules to `library` as the Debian package does."""
    for package in ("raftd", "raftctl"):
        ignored = shutil.ignore_patterns("__pycache__")
        shutil.copytree(source(release) / package, library / package, ignore=ignored)
    return library


def survive(directory, release, program, *words):
    """Run a program that replaces the release with the current code, and return its output."""
    old, new = install(release, directory / "library"), install(CURRENT, directory / "new")
    (directory / "systemctl").write_text(SYSTEMCTL)
    (directory / "systemctl").chmod(0o755)
    return subprocess.check_output(
        [sys.executable, Path(__file__).with_name(program), *words, old, new],
        cwd=directory,
        env=os.environ | {"PATH": f"{directory}:{os.environ['PATH']}"},
        text=True,
    )


def late_imports(directory, release, modules):
    """Perform the late imports of the modules after an upgrade, and return the imported names."""
    return set(survive(directory, release, "survivor.py", modules).split())


@pytest.mark.parametrize(
    ("release", "module", "expected"),
    [
        (V0_2_0, "commands.elect", "main"),
        (V0_3_0, "commands.elect", "main toml_file"),
        (V0_4_0, "elect.main", "main problem_with toml_file"),
        (V0_2_0, "commands.once", "child services"),
        (V0_3_0, "commands.once", "child services"),
        (V0_4_0, "commands.once", "child services Keys"),
        *((release, "commands.top", "services") for release in (V0_2_0, V0_3_0, V0_4_0)),
        *((release, "commands.reboot", "services") for release in (V0_2_0, V0_3_0, V0_4_0)),
        (V0_4_0, "commands.restart", "services Keys"),
    ],
)
def test_the_late_imports_of_an_old_process_succeed_after_the_upgrade(
    tmp_path, release, module, expected
):
    assert late_imports(tmp_path, release, f"raftctl.{module}") >= set(expected.split())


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
@pytest.mark.parametrize("release", [*marked_long(V0_5_0, V0_6_0), V0_7_0])
def test_a_process_since_0_5_loads_only_the_listed_names_later(
    tmp_path, release, modules, expected
):
    assert late_imports(tmp_path, release, modules) == expected


@pytest.mark.parametrize("release", [*marked_long(V0_5_0, V0_6_0), V0_7_0])
def test_a_command_since_0_5_loads_nothing_later(tmp_path, release):
    commands = WAITING_COMMANDS + (WAITING_SINCE_0_7 if release == V0_7_0 else ())
    modules = " ".join(f"raftctl.commands.{command}" for command in commands)
    assert late_imports(tmp_path, release, modules) == set()


@pytest.mark.parametrize("release", [*marked_long(V0_4_0, V0_5_0, V0_6_0), V0_7_0])
def test_a_program_can_use_the_rest_of_the_library_after_the_upgrade(tmp_path, release):
    with cluster_of(release, 1).start() as cluster:
        node = cluster.wait_for_leader()
        for loaded in ("nothing", "Client", "AsyncClient"):
            output = survive(tmp_path / loaded, release, "library_survivor.py", loaded, node.socket)
            assert output.split() == ["Client", "AsyncClient"]
