"""python3-raftd: the library for programs, with and without the daemon on the same host."""

from __future__ import annotations

import pytest

from tests.hosts.package.machine import Machine
from tests.support.paths import REPOSITORY
from tests.support.shown import is_as_shown, python_examples

SYNCHRONOUS = """
from raftd.client import Client
with Client() as client, client.session() as session:
    client.put("app/mode", "blue", lease=session)
    print(client.get("app/mode").text)
"""
ASYNCHRONOUS = """
import anyio
from raftd.client import AsyncClient
async def main():
    async with AsyncClient() as client, await client.session() as session:
        await client.put("app/mode", "green", lease=session)
        await session.wait(0.1)
        print((await client.get("app/mode")).text)
anyio.run(main)
"""


@pytest.fixture
def both(host: Machine) -> Machine:
    host.run("apt-get", "install", "--yes", "/shared/python3-raftd.deb")
    host.run("systemctl", "start", "raftd@node1")
    host.until("raftctl kv put kept 1")
    return host


def test_programs_reach_the_node_on_their_host(both: Machine) -> None:
    """The clients use Debian's own Python and anyio, without the dependencies of the daemon."""
    assert both.run("python3", "-c", SYNCHRONOUS).stdout == "blue\n"
    assert both.run("python3", "-c", ASYNCHRONOUS).stdout == "green\n"
    loaded = both.out(
        "python3", "-c", "import sys, raftd.client as c; c.Client; print(*sys.modules)"
    )
    assert not {"anyio", "trio", "msgspec", "pynng"} & set(loaded.split())


@pytest.mark.long
def test_the_examples_of_the_manual_work(both: Machine) -> None:
    for program, command, shown in python_examples(REPOSITORY / "docs/store/python.md"):
        done = both.run(*command.split()[:-1], "-c", program, check=False)
        assert is_as_shown(done.stdout, shown), done.stderr


def test_neither_package_needs_the_other(both: Machine) -> None:
    both.run("apt-get", "remove", "--yes", "raftd")
    said = both.run("python3", "-c", SYNCHRONOUS, check=False).stderr
    assert "NoDaemon: no raftd at /run/raftd: this host runs no node" in said
    both.run("apt-get", "install", "--yes", "/shared/raftd.deb")
    both.run("apt-get", "purge", "--yes", "python3-raftd")
    assert both.sh("ls -d /usr/lib/python3/dist-packages/raftd || true") == ""
    both.run("systemctl", "start", "raftd@node1")
    assert both.until("raftctl kv get kept") == "1"
