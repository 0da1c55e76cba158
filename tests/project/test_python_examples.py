"""Runs the manual's Python programs with only the wheel and its declared dependencies."""

from __future__ import annotations

import os
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from importlib.metadata import Distribution, distribution, distributions
from pathlib import Path

import pytest
from pip._vendor.packaging.requirements import Requirement

from raftd.client import Client, TimedOut
from tests.project.manual import PAGES, blocks
from tests.support.daemons.cluster import Cluster
from tests.support.daemons.node import Node
from tests.support.paths import REPOSITORY
from tests.support.shown import is_as_shown, python_examples
from tests.support.waiting import PATIENCE_S, wait_until

pytestmark = [pytest.mark.system, pytest.mark.xdist_group("wheel")]

EXAMPLES = [each for page in PAGES for each in python_examples(page)]
FORKING = """
import os, signal
from raftd.client import Client
lock = Client().lock("forked")
if os.fork():
    print("forked", flush=True)
signal.pause()
"""


def link_dependencies(package: Distribution, site: Path) -> None:
    """Provide what pip would download, from the environment of the tests."""
    for requirement in map(Requirement, package.requires or ()):
        if requirement.marker is None or requirement.marker.evaluate({"extra": ""}):
            found = distribution(requirement.name)
            for name in {file.parts[0] for file in found.files} - {"..", "__pycache__"}:
                with suppress(FileExistsError):
                    (site / name).symlink_to(found.locate_file(name))
            link_dependencies(found, site)


@pytest.fixture(scope="module")
def python(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The interpreter of a new virtual environment, for which pip builds and installs the wheel."""
    source, venv = tmp_path_factory.mktemp("source"), tmp_path_factory.mktemp("venv")
    for name in ("raftd", "raftctl"):
        shutil.copytree(REPOSITORY / name, source / name, ignore=lambda *_: ["__pycache__"])
    for name in ("pyproject.toml", "README.md"):
        shutil.copy(REPOSITORY / name, source)
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", venv], check=True)
    (site,) = venv.glob("lib/*/site-packages")
    pip = "-I -m pip install -q --no-index --no-deps --no-build-isolation --no-compile --target"
    subprocess.run([sys.executable, *pip.split(), site, source], check=True)
    (installed,) = distributions(path=[str(site)])
    link_dependencies(installed, site)
    return venv / "bin/python"


@pytest.fixture
def node() -> Iterator[Node]:
    with Cluster(1).start() as cluster:
        yield cluster["node1"]


@contextmanager
def running(python: Path, node: Node, program: str) -> Iterator[subprocess.Popen[str]]:
    with subprocess.Popen(
        [python, "-I", "-c", program.replace("/run/raftd/node1/raftd.sock", str(node.socket))],
        env={"RAFTD_SOCKET": str(node.socket)},
        stdout=subprocess.PIPE,
        text=True,
        process_group=0,
    ) as process:
        try:
            yield process
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


def test_each_example_prints_what_the_manual_shows(python: Path, node: Node) -> None:
    assert len(EXAMPLES) == sum(len(blocks(page, "python")) for page in PAGES)
    for program, command, shown in EXAMPLES:
        with running(python, node, program) as process:
            output = "".join(process.stdout.readline() for _ in shown.splitlines())
            assert is_as_shown(output, shown), program
            assert command.startswith("timeout") or process.wait(PATIENCE_S) == 0


def test_the_election_recipe_survives_an_outage(python: Path, node: Node) -> None:
    (recipe,) = (program for program, _, shown in EXAMPLES if shown == "leading\n")
    recipe = recipe.replace('lock("scheduler")', 'lock("scheduler", ttl=6)')
    standby = recipe.replace("socket.gethostname()", '"standby"')
    with Client(node.socket, timeout=PATIENCE_S) as client, running(python, node, recipe) as first:

        def leader() -> str | None:
            return (item := client.get("leaders/scheduler")) and item.text

        assert first.stdout.readline() == "leading\n"
        assert leader() == socket.gethostname()
        with running(python, node, standby) as second:
            wait_until(lambda: len([*client.range("scheduler/")]) == 2, "the standby waits")
            revision = client.get("leaders/scheduler").modified
            node.kill()
            assert first.stdout.readline().startswith("stopped leading: lease")
            assert first.poll() is None
            node.start()
            with client.watch("leaders/scheduler", after=revision, timeout=60) as changes:
                name = next(each.events[0].text for each in changes if each.events[0].text)
            winner, other = (second, first) if name == "standby" else (first, second)
            assert winner.stdout.readline() == "leading\n"
            winner.kill()
            assert other.stdout.readline() == "leading\n"
            assert leader() not in {None, name}


def test_ctrl_c_ends_the_wait_for_a_lock_during_an_outage(python: Path, node: Node) -> None:
    program = "from raftd.client import Client; c = Client(); held = c.lock('a'); c.lock('a')"
    with Client(node.socket) as client, running(python, node, program) as process:
        wait_until(lambda: len([*client.range("a/")]) == 2, "the program waits")
        node.kill()
        process.send_signal(signal.SIGINT)
        assert process.wait(10) == -signal.SIGINT


def test_a_forked_worker_keeps_the_lock_of_a_killed_parent(python: Path, node: Node) -> None:
    with Client(node.socket) as client:
        with running(python, node, FORKING) as parent:
            assert parent.stdout.readline() == "forked\n"
            parent.kill()
            with pytest.raises(TimedOut):
                client.lock("forked", wait=2)
        client.lock("forked", wait=10).close()
