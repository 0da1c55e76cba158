"""From the copied package to a cluster, as the README says, on a mix of Debian 12 and 13."""

from __future__ import annotations

import re
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.hosts.package.hosts import ADDRESSES, Hosts

INIT = "raftd init --tokens node1=host1 node2=host2 node3=host3"
SAFE = "raftctl status | grep 'Safe to stop  any one node'"


@pytest.fixture
def mixed(system, systems, shared, tmp_path):
    """Each host has Debian's line for its own name. The first three commands install raftd."""
    (other,) = set(systems.values()) - {system}
    with Hosts.boot(system, shared, tmp_path, {"node2": other}) as hosts:

        def install(node):
            known = ADDRESSES | {node: "127.0.1.1"}
            lines = [f"{ip} {name.replace('node', 'host')}\n" for name, ip in known.items()]
            hosts[node].write("/etc/hosts", "".join(["127.0.0.1 localhost\n", *lines]))
            hosts[node].sh("apt install -y /shared/raftd.deb")

        with ThreadPoolExecutor() as pool:
            list(pool.map(install, hosts))
        yield hosts


def _tokens(said):
    return re.findall(r"raftd1_\S+", said)


@pytest.mark.parametrize("system", ["bookworm"], indirect=True)
def test_the_six_commands_of_the_readme_create_a_cluster(mixed):
    one, two, three = mixed.values()
    for_two, for_three = _tokens(one.sh(INIT))
    assert "It becomes a voter when node3" in two.run("raftd", "join", text=for_two).stdout
    one.sh("raftctl kv put raftd/services/app.service {}")
    said = three.run("raftd", "join", text=for_three).stdout
    assert "node3 has joined" in said
    assert "not set up on this host: app.service" in said
    one.sh("raftctl units forget app")
    for node, host in mixed.items():
        host.until(SAFE)
        assert host.sh("ls /etc/raftd") == f"{node}.toml"
        assert host.sh(f"stat -c '%U %a' /var/lib/raftd/{node}/keys") == "raftd 600"

    one.until("raftctl members renew")  # openssl runs in the sandbox
    for node, host in mixed.items():
        host.until(f"journalctl -u raftd@{node} | grep 'has a new key'")
    mixed.power_off("node1")
    two.until("raftctl kv put a 1")
    mixed.power_on("node1")
    assert one.until("raftctl kv get a") == "1"


@pytest.mark.long
@pytest.mark.parametrize("system", ["trixie"], indirect=True)
def test_tokens_work_after_mistakes_and_after_a_recovery_or_restore(mixed):
    one, two, three = mixed.values()
    assert "first host in the list" in two.run(*INIT.split(), check=False).stderr
    one.sh(f"umask 077; {INIT}")
    for_two, for_three = _tokens(one.sh(INIT))
    assert "not this host" in two.run("raftd", "join", text=for_three, check=False).stderr

    closed = ("to", ADDRESSES["node2"], "ipproto", "tcp", "dport", "7001", "blackhole")
    one.in_network("ip", "rule", "add", *closed)
    done = two.run("sh", "-c", "umask 077; raftd join", text=for_two, check=False)
    assert (done.returncode, "TCP port 7001 of host2" in done.stderr) == (75, True), done.stderr
    one.sh("raftctl kv put a 1")
    one.in_network("ip", "rule", "del", *closed)
    two.run("raftd", "join", text=for_two)
    assert two.until("raftctl kv get a") == "1"
    assert "has not joined" in one.run("raftctl", "status", check=False).stdout

    def wipe(*nodes):
        for node in nodes:
            mixed[node].sh(f"systemctl stop raftd@{node}; rm -r /var/lib/raftd/{node}/*")

    def go_on(first, said):
        mixed[first].sh(f"systemctl enable --now raftd@{first}")
        for node, token in zip(sorted(set(mixed) - {first}), _tokens(said), strict=True):
            mixed[node].run("raftd", "join", text=token)
        one.until(SAFE)
        assert one.until("raftctl kv get a") == "1"

    wipe("node1")  # before node3 has joined
    two.sh("systemctl stop raftd@node2")
    said = two.run("raftd", "recover", "/var/lib/raftd/node2", check=False).stderr
    go_on("node2", two.sh(said.partition("run: ")[2]))

    three.sh("raftctl snapshot save /root/backup")
    wipe(*mixed)
    go_on("node3", three.sh("raftd restore /root/backup"))
    wipe(*mixed)
    three.sh("apt purge -y raftd; apt install -y /shared/raftd.deb")
    go_on("node3", three.sh("raftd restore --tokens /root/backup"))
