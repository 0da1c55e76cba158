"""Explains what to do if `raftd init` or `raftd join` finds existing nodes or their data.

Such a node can be a member that its cluster needs, for example if the token comes from a
reinstalled host that has created a second cluster.
"""

from __future__ import annotations

from typing import NoReturn

import trio

from raftd.config import say
from raftd.errors import CallFailed
from raftd.exit_status import ExitStatus
from raftd.node.peers.admission import TWO_CLUSTERS
from raftd.reports import ClusterStatus
from raftd.setup import new_file
from raftd.setup.local_node import LocalNode
from raftd.transport import occupants


def refuse(node: LocalNode, how_to_keep: str = "") -> NoReturn:
    """Exit with instructions. `how_to_keep` is a sentence on how to continue with the data."""
    status = _active_status(node)
    if status is not None:
        _fail(_describe_membership(status), how_to_keep)
    _refuse_inactive(node, how_to_keep)


def refuse_token(node: LocalNode) -> NoReturn:
    """Exit with instructions, because the token is not for the node that has the data."""
    status = _active_status(node)
    if status is not None:
        _fail(
            _describe_membership(status),
            "The token is from another cluster, so there are two clusters. Nothing was changed.",
            f"Keep this node running, and {TWO_CLUSTERS}.",
        )
    _refuse_inactive(node, "")


def refuse_second_cluster(node: LocalNode, members: dict[str, str]) -> None:
    """Exit if one of the new cluster's other `members` is already running."""
    others = {name: url for name, url in members.items() if name != node.name}
    running = sorted(trio.run(occupants.running_nodes, others))
    if running:
        _fail(
            f"these nodes are already running: {', '.join(running)}. This command would create a"
            " second cluster, without their data. Nothing was changed.",
            f"If this host was reinstalled, run `raftctl status` on {running[0]}, and follow"
            ' "Replace a failed node" in operations/members.md in raftd\'s manual.',
            "--force creates the second cluster anyway. A service can then run in both clusters"
            " (split-brain).",
        )


def _active_status(node: LocalNode) -> ClusterStatus | None:
    """Return the node's status if it is running, and other members may depend on it."""
    try:
        status = node.status()
    except CallFailed:
        return None
    if status.removed:
        return None
    has_peers = any(name != node.name for name in _responding(status))
    return status if has_peers else None


def _responding(status: ClusterStatus) -> list[str]:
    return [member.name for member in status.members if member.reachable]


def _describe_membership(status: ClusterStatus) -> str:
    name = status.node
    state = "has a majority" if status.writable else "cannot write at the moment"
    responding = ", ".join(_responding(status))
    text = f"{name} is a running member of a cluster that {state} ({responding} respond)."
    if name in status.must_not_stop and not status.failures_tolerated:
        text += f" That cluster would lose its quorum without {name}."
    return text


def _refuse_inactive(node: LocalNode, how_to_keep: str) -> NoReturn:
    directory = node.config.data_dir
    _fail(
        f"{directory} contains the data of an earlier {node.name}.",
        how_to_keep,
        new_file.how_to_set_aside(node.name, directory),
    )


def _fail(*lines: str) -> NoReturn:
    say.fail("\n  ".join(filter(None, lines)), ExitStatus.USAGE)
