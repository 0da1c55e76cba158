"""The commands of docs/patroni.md, taken from that page, make a database that survives a host."""

import re
from pathlib import Path

import pytest

from tests.package import debian
from tests.package.hosts import ADDRESSES, Hosts

PAGE = Path(__file__).parents[2] / "docs" / "patroni.md"
NODES = [*ADDRESSES]
WHERE = {"each host": NODES, "the first host": NODES[:1], "the other hosts": NODES[1:]}
PATIENCE = 240


def follow(page, hosts):
    steps = re.findall(r"On ([a-z ]+):\n\n```sh\n(.*?)```", page, re.DOTALL)
    assert len(steps) == page.count("```sh")
    tokens = {}
    for where, script in steps:
        for node in WHERE[where]:
            own = f"cd /root; NODE={node} ADDRESS={ADDRESSES[node]} PASSWORD=secret"
            said = hosts[node].run("sh", "-ec", f"{own}\n{script}", text=tokens.pop(node, ""))
            tokens |= dict(re.findall(r"for (\w+):\s+(raftd1_\S+)", said.stdout))


@pytest.mark.long
def test_from_fresh_hosts_to_a_takeover(request, system, shared, tmp_path):
    page = PAGE.read_text()
    psql = f"PGPASSWORD=secret {re.search(r'(psql .*)', page)[1]} -Atc"
    tree = debian.system(
        request.node.callspec.params["system"], "patroni", "postgresql", "python3-etcd"
    )
    with Hosts.boot(tree, shared, tmp_path) as hosts:

        def has(node, count):
            query = "runuser -u postgres -- psql -Atc 'SELECT count(*) FROM notes'"
            hosts[node].until(f"{query} | grep -x {count}", PATIENCE)

        for host in hosts.values():
            host.sh("cp /shared/raftd.deb /root/raftd_0.deb")
        follow(page, hosts)
        hosts["node1"].until(f"{psql} 'CREATE TABLE notes AS SELECT 1'", PATIENCE)
        for node in hosts:
            has(node, 1)
        primary = hosts["node1"].sh("raftctl kv get /service/main/leader")
        hosts.power_off(primary)
        other = next(hosts[node] for node in hosts if node != primary)
        other.until(f"{psql} 'INSERT INTO notes VALUES (2)'", PATIENCE)
        hosts.power_on(primary)
        has(primary, 2)
