"""A finding reports the cause that a node has observed, and a complete command to run next."""

import json
import shutil
import subprocess

import pytest

from tests.compatibility.upgrade import site
from tests.compatibility.upgrade.releases import CURRENT, run
from tests.support.daemons.cluster import STEADY, Cluster, free_port
from tests.support.daemons.node import Node
from tests.support.paths import REPOSITORY
from tests.support.waiting import wait_until
from tests.system.loopback import needs_namespaces, own_loopback


def raftctl(node, words):
    return run(CURRENT, node, "raftctl", "--timeout", "60", *words.split())


def until_found(node, words, **fields):
    """Wait for a finding with these fields, whose cause has these words. If a member answers late,
    another finding can have the same cause for a moment."""

    def look():
        status = node.status() or {}
        findings = status.get("findings", [])
        assert "firewall" not in str(findings)
        if not status.get("writable"):
            return False  # a healthy member was late, and no-quorum may have the same words
        return any(words in each["cause"] and fields.items() <= each.items() for each in findings)

    wait_until(look, f"{node.name} says {words!r} with {fields}")


def until_links_work(node):
    def look():
        codes = {each["code"] for each in node.wait_until_up()["findings"]}
        return not codes & {"link-down", "member-down", "member-problem"}

    wait_until(look, "the finding is gone")


@pytest.mark.parametrize("scheme", ["tcp", "tls+tcp"])
def test_a_member_that_connects_from_another_address_is_reported(scheme):
    with Cluster(3, **STEADY) as cluster:
        if scheme == "tcp":
            cluster.start()
        else:
            site.form(CURRENT, cluster)
        first, _, moved = cluster
        raftctl(first, "leader transfer node1")
        real = moved.settings["members"]["node3"]
        raftctl(first, f"members set-address node3 {real.replace('.1:', '.9:')}")
        remedy = f"members set-address node3 {real}"
        until_found(first, "another address, 127.0.0.1", command=f"raftctl {remedy}")
        raftctl(first, remedy)
        until_links_work(first)


@needs_namespaces
def test_a_name_that_does_not_resolve_is_reported():
    with own_loopback() as wrapper, Cluster(3, **STEADY) as cluster:
        for node in cluster:
            node.wrapper = wrapper  # no name server can be reached from there
        first, second, _ = cluster.start()
        raftctl(first, "leader transfer node1")
        raftctl(first, "members set-address node3 tcp://node3.invalid:7001")
        for node in (first, second):
            until_found(node, "resolve", command="getent hosts node3.invalid")


@needs_namespaces
@pytest.mark.skipif(not shutil.which("nft"), reason="needs nft")
def test_a_link_that_loses_large_messages_is_reported():
    with own_loopback() as wrapper, Cluster(3, **STEADY) as cluster:
        for node in cluster:
            node.wrapper = wrapper
        first, second, third = cluster.start()
        raftctl(first, "leader transfer node1")
        port = third.settings["listen"].rpartition(":")[2]
        rule = f"type filter hook input priority 0; tcp dport {port} meta length > 1400 drop;"
        subprocess.run([*wrapper, "nft", f"table ip t {{ chain c {{ {rule} }}; }}"], check=True)
        raftctl(first, f"kv put large {'x' * 3000}")
        for node in (first, second):
            until_found(node, "answers small messages", code="link-down", subject="node3")
        subprocess.run([*wrapper, "nft", "delete table ip t"], check=True)
        until_links_work(first)


def test_a_message_that_is_too_large_for_a_member_is_reported():
    with Cluster(3, **STEADY, limits={"entry_bytes": "8MiB"}) as cluster:
        first, second, third = cluster
        third.settings["limits"] = {}
        cluster.start()
        raftctl(first, "leader transfer node1")
        (first.directory / "value").write_bytes(bytes(3 << 20))
        raftctl(first, "kv put large --file value")
        for node in (first, second):
            until_found(node, "too large for node3", command="editor /etc/raftd/node3.toml")


def test_a_new_host_gets_all_settings_that_must_be_equal():
    limits = {"entry_bytes": 8 << 20, "append_bytes": 1 << 16, "history_bytes": 1 << 21}
    with Cluster(3, limits={}) as cluster:
        first, second, _ = cluster
        first.settings["limits"] = limits
        second.settings["limits"] = {"history_days": 1}
        site.form(CURRENT, cluster)
        assert second.settings["limits"] == limits | {"history_days": 30}
        assert "limits-mixed" not in str(first.wait_until_up()["findings"])


def test_a_leader_with_a_wrong_clock_invalidates_no_join_token():
    """The wrong clock also makes the leader's key look due for renewal, and a new key would not
    match the token.
    """
    with Cluster(3, **STEADY) as cluster:
        site.form(CURRENT, cluster)
        first = cluster["node1"]
        added = raftctl(first, f"-o json members add --learner node4 127.0.0.1:{free_port()}")
        first.stop()
        later = "import time; real = time.time; time.time = lambda: real() + 400 * 86_400"
        (first.directory / "sitecustomize.py").write_text(later)
        first.environment["PYTHONPATH"] = f"{first.directory}:{REPOSITORY}"
        cluster.start()
        raftctl(first, "leader transfer node1")
        until_found(first, "is waiting until node4 has joined")
        late = Node(cluster.directory / "node4", {"name": "node4"})
        site.set_up(CURRENT, late, "join", text=json.loads(added)["token"])
        assert "join" in late.settings
