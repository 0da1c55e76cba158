"""Changes the members of a cluster of real processes, as an administrator would."""

from __future__ import annotations

import shutil
import tomllib
from typing import Any

from tests.support.daemons.client import CallError, NoAnswer, NoConnection
from tests.support.daemons.cluster import Cluster, free_port
from tests.support.daemons.load import assert_linearizable, read_back
from tests.support.daemons.node import Node
from tests.support.history import Recorder
from tests.support.waiting import wait_until

TIMEOUT_MS = 10_000


def change(
    cluster: Cluster, action: str, name: str, *, may_refuse: bool = False, **parameters: Any
) -> dict[str, Any]:
    """Make a change through any node, and repeat it until it was certainly done.

    A member that is late can cause a refusal for lack of a quorum. So that is returned only with
    `may_refuse`, or in a dry run."""

    def done() -> dict[str, Any] | None:
        for node in [each for each in cluster.running if not each.is_paused]:
            try:
                with node.client(timeout=TIMEOUT_MS / 1000 + 5) as client:
                    answer: dict[str, Any] = client.call(
                        "Node.ChangeMembers",
                        action=action,
                        name=name,
                        timeout_ms=TIMEOUT_MS,
                        **parameters,
                    )["report"]
            except CallError as error:
                if error.name == "NoSuchMember":
                    return {"refused": None}  # an earlier attempt was successful
                continue
            except (NoConnection, NoAnswer):
                continue
            refused = answer.get("refused") or ""
            if "already" in refused:
                return answer  # an earlier attempt was successful, or the test expects a refusal
            if answer.get("index") is not None or parameters.get("dry_run"):
                return answer
            if may_refuse and "quorum" in refused:
                return answer
        return None

    return wait_until(done, f"{action} {name} is done")


def join(cluster: Cluster, name: str, file: str) -> Node:
    """Start a new host with the configuration file that was printed for it."""
    old = cluster.nodes.get(name)
    if old is not None:
        old.kill()
        shutil.rmtree(old.directory)
    settings = tomllib.loads(file)
    some = next(iter(cluster))
    settings = {
        **{key: some.settings[key] for key in ("log", "limits")},
        "listen": settings["members"][name],
        **settings,
    }
    node = Node(cluster.directory / name, settings)
    node.wrapper = ()
    cluster.nodes[name] = node
    node.start()
    return node


def add(cluster: Cluster, name: str, **parameters: Any) -> Node:
    """Add a member, start it, and wait until it is a voter."""
    report = change(cluster, "add", name, address=f"tcp://127.0.0.1:{free_port()}", **parameters)
    node = join(cluster, name, report["configuration_file"])
    wait_until_voter(cluster, name)
    return node


def replace(cluster: Cluster, old: str, new: str) -> Node:
    address = f"tcp://127.0.0.1:{free_port()}"
    report = change(cluster, "replace", old, new_name=new, address=address)
    node = join(cluster, new, report["configuration_file"])
    wait_until_voter(cluster, new)
    return node


def wait_until_voter(cluster: Cluster, name: str) -> None:
    wait_until(lambda: members(cluster).get(name) == "voter", f"{name} is a voter")


def members(cluster: Cluster) -> dict[str, str]:
    """Name -> voter, learner, joining or leaving, as soon as a leader says it."""

    def at_leader() -> dict[str, str] | None:
        for node in [each for each in cluster.running if not each.is_paused]:
            status = node.status()
            if status is None or status["leader"] != node.name:
                continue
            if status["writable"] and not status["joint"]:
                return {each["name"]: each["membership"] for each in status["members"]}
        return None

    return wait_until(at_leader, "a leader names the members")


def forget(cluster: Cluster, name: str) -> None:
    """Switch off the host of a removed member."""
    cluster.nodes.pop(name).kill()


def finish(cluster: Cluster, recorder: Recorder) -> None:
    """Check that all members have the same content, and that the clients' history is possible."""
    cluster.wait_for_leader()
    cluster.wait_until_converged()
    for node in cluster:
        read_back(node, [f"key{number}" for number in range(4)], recorder)
    assert_linearizable(recorder.operations())


def wait_until_removed(node: Node) -> None:
    wait_until(lambda: is_removed(node), f"{node.name} knows that it was removed")


def is_removed(node: Node) -> bool:
    status = node.status()
    return status is not None and status["removed"] and status["role"] == "removed"
