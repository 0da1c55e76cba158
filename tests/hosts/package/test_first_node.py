"""A new user tries the package's single node, and then creates a cluster on the same hosts."""

from __future__ import annotations

import json
import re

import pytest

from tests.hosts.package.hosts import ADDRESSES, tokens_in

SAFE = "raftctl status | grep 'Safe to stop  any one node'"
TRY = "systemctl start raftd@node1 && raftctl status && raftctl kv put greeting hello"


def follow(host, done, program):
    """Run the command for `program` that a message has advised, exactly as it was printed."""
    assert "rm -r" not in done.stdout + done.stderr
    command = re.search(f"`({program} .*?)`", done.stderr)
    assert command, done.stderr
    return host.sh(command[1])


def reboot(hosts, *nodes):
    for node in nodes:
        hosts.power_off(node)
        hosts.power_on(node)
        hosts[node].until(SAFE)
        assert hosts[node].sh("systemctl list-units --all --failed --no-legend 'raftd*'") == ""


def init(*names):
    nodes = [f"{name}={ip}" for name, ip in zip(names, ADDRESSES.values(), strict=True)]
    return "raftd", "init", "--tokens", *nodes


@pytest.mark.parametrize("system", ["bookworm"], indirect=True)
def test_the_single_node_works_immediately_and_grows_with_its_data(hosts):
    one, two, three = hosts.values()
    for action in ("start", "restart", "restart"):
        status = one.sh(f"systemctl {action} raftd@node1 && raftctl -o json status")
        assert json.loads(status)["writable"]
    one.sh("raftctl kv put greeting hello")
    one.sh("systemctl stop raftd@node1")
    one.fill_disk()
    one.sh("systemctl start raftd@node1")
    one.until("raftctl doctor | grep -E 'disk-(low|full)'")
    one.free_disk()
    result = json.loads(one.out(*init(*hosts), "-o", "json"))
    assert result.keys() == {"name", "configuration", "tokens"}
    assert one.sh("ls /etc/raftd") == "node1.toml"

    two.sh(f"systemctl enable raftd@node1 && {TRY}")
    follow(two, two.run("raftd", "join", text=result["tokens"]["node2"]), "systemctl")
    three.run("raftd", "join", text=result["tokens"]["node3"])
    two.until(SAFE)
    two.sh("raftd inspect /var/lib/raftd/node1")
    hosts.power_off("node1")
    assert three.until("raftctl kv get greeting") == "hello"
    hosts.power_on("node1")
    one.until(SAFE)
    reboot(hosts, "node2")


@pytest.mark.long
@pytest.mark.parametrize("system", ["trixie"], indirect=True)
def test_the_advice_of_members_add_and_join_works_with_stopped_trial_nodes(hosts):
    one, two, three = hosts.values()
    one.sh(TRY)
    two.sh(f"{TRY} && systemctl stop raftd@node1")
    three.sh(f"{TRY} && systemctl stop raftd@node1 && systemctl enable raftd@node1")
    refused = one.run("raftctl", "members", "add", "node2", ADDRESSES["node2"], check=False)
    one.sh("systemctl stop raftd@node1")
    token = tokens_in(follow(one, refused, "raftd"))["node2"]
    follow(two, two.run("raftd", "join", text=token), "mv")
    assert "start raftd@node2" in two.sh("systemctl stop raftd@node2; ! raftctl status 2>&1")
    two.sh("systemctl start raftd@node2")
    token = one.out("raftctl", "members", "add", "node3", ADDRESSES["node3"])
    follow(three, three.run("raftd", "join", text=token), "systemctl")
    reboot(hosts, *hosts)
    assert three.until("raftctl kv get greeting") == "hello"


@pytest.mark.long
@pytest.mark.parametrize("system", ["bookworm"], indirect=True)
def test_the_advice_of_init_and_join_works_if_node1_is_not_the_first_host(hosts):
    one, two, three = hosts.values()
    for host in (one, two):
        host.sh(f"systemctl enable raftd@node1 && {TRY}")
    three.sh("systemctl enable raftd@node1")
    command = init("alpha", "node1", "gamma")
    follow(one, one.run(*command, check=False), "systemctl")
    tokens = json.loads(one.out(*command, "-o", "json"))["tokens"]
    assert "not this host" in one.run("raftd", "join", text=tokens["node1"], check=False).stderr
    follow(two, two.run("raftd", "join", text=tokens["node1"], check=False), "systemctl")
    two.run("raftd", "join", text=tokens["node1"])
    follow(three, three.run("raftd", "join", text=tokens["gamma"]), "systemctl")
    reboot(hosts, *hosts)
    assert "greeting" in one.sh("raftd inspect --entries 1-99 /var/lib/raftd/node1")
    assert "greeting" in two.sh("raftd inspect --entries 1-99 /var/lib/raftd/node1.old")


@pytest.mark.long
def test_a_full_disk_does_not_block_the_start(host):
    host.sh(f"{TRY} && systemctl stop raftd@node1")
    host.fill_disk()
    host.run("systemctl", "start", "raftd@node1")
    host.until("raftctl status | grep -E 'disk full|disk has only'")
    host.free_disk()
    host.until("raftctl kv put greeting again")
