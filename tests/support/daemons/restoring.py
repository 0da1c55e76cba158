"""Runs `raftd recover` and `raftd restore` on the nodes of a cluster of real processes."""

from __future__ import annotations

import re
import shlex
from collections.abc import Sequence
from pathlib import Path

from tests.support.daemons.cluster import Cluster
from tests.support.daemons.commands import raftd
from tests.support.daemons.node import Node


def digest(shown: str) -> str:
    found = re.search(r"--yes (\w+)", shown)
    assert found is not None
    return found[1]


def contents(node: Node) -> dict[str, str]:
    with node.client() as client:
        return {key: value for key, (value, _) in client.items("key").items()}


def restore(node: Node, command: Sequence[str]) -> str:
    """Run a `raftd restore` command on a host, and return what it prints."""
    node.write_config()
    return raftd(*command, "--config", node.config)


def first_command(cluster: Cluster, file: Path) -> list[str]:
    """The command for the first host. The members have other addresses than in the backup."""
    members = ",".join(f"{node.name}={node.settings['listen']}" for node in cluster)
    return ["restore", str(file), "--members", members]


def restore_all(cluster: Cluster, file: Path) -> None:
    """Restore a backup on all hosts, as the first host says."""
    first, *others = cluster
    command = next_command(restore(first, first_command(cluster, file)))
    for node in others:
        restore(node, command)


def next_command(printed: str) -> list[str]:
    """The command for the other hosts, as the first host has printed it."""
    found = re.search(r"^    raftd (restore .*)$", printed, re.MULTILINE)
    assert found is not None, printed
    return shlex.split(found[1])
