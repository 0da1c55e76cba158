"""Runs the commands of docs/tutorials/getting-started.md and docs/install/recipes.md.

Patroni's recipes are in test_patroni.py, and the Ansible playbooks are in test_ansible*.py.
"""

import json
import socket
import ssl
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from tests.hosts.package import debian
from tests.hosts.package.ansible import PACKAGES
from tests.hosts.package.elected import moves_from
from tests.hosts.package.hosts import ADDRESSES, CLIENT, Hosts
from tests.hosts.package.pages import (
    DOCS,
    check_examples,
    follow,
    recipe,
    section_of,
    subsection_of,
)

pytestmark = pytest.mark.long

PUBLIC = "203.0.113.10"
TUTORIAL = DOCS / "tutorials/getting-started.md"
HOSTNAME = "; hostname() { echo $NODE; }"
"""The commands would otherwise get the name of this machine, not that of their host."""


@pytest.fixture
def hosts(system, shared, tmp_path):
    tree = debian.system(system.name.partition("-")[0], *PACKAGES)
    with Hosts.boot(tree, shared, tmp_path) as hosts:
        for host in hosts.values():
            host.sh("dpkg -i /shared/raftd.deb")
        yield hosts


def test_the_address_and_the_service_of_the_getting_started_tutorial_fail_over(
    system, shared, tmp_path
):
    tree = debian.system(system.name.partition("-")[0], "nginx-light", "curl")
    with Hosts.boot(tree, shared, tmp_path) as hosts:
        for host in hosts.values():
            host.sh("dpkg -i /shared/raftd.deb")
        first = hosts["node1"]
        fetch = "curl --silent --fail --max-time 1 http://192.0.2.10/"
        follow(section_of(TUTORIAL, "Step 2"), hosts)
        follow(section_of(TUTORIAL, "Step 3"), hosts, HOSTNAME)
        check_examples(first, section_of(TUTORIAL, "Step 4"))
        check_examples(first, section_of(TUTORIAL, "Step 5"))
        hosts.cut("node2")
        assert hosts["node3"].until(fetch) in {"node1", "node3"}
        first.until("raftctl explain 192.0.2.10")
        hosts.heal("node2")
        hosts["node2"].until("raftctl kv range none/")

        elected = section_of(TUTORIAL, "Step 6")
        follow(elected, hosts)
        assert hosts["node3"].until(fetch) == "node1"
        check_examples(first, elected)
        hosts.power_off("node2")
        assert hosts["node3"].until(fetch) in {"node1", "node3"}


def test_the_dump_of_an_elected_service_runs_on_its_holder(system, shared, tmp_path):
    tree = debian.system(system.name.partition("-")[0], "nginx-light", "curl")
    with Hosts.boot(tree, shared, tmp_path) as hosts:
        for host in hosts.values():
            host.sh("dpkg -i /shared/raftd.deb")
        follow(TUTORIAL.read_text(), hosts, HOSTNAME)
        first = hosts["node1"]
        naive = "[Unit]\nAfter=nginx.service\n[Service]\nExecStart=true\n"
        first.write("/etc/systemd/system/naive.service", naive)
        refused = first.run("raftctl", "once", "--install", "naive", "--every", "1d", check=False)
        assert (refused.returncode, "PartOf=nginx.service" in refused.stderr) == (6, True)

        follow(subsection_of(DOCS / "ha/jobs.md", "Dump the data of an elected"), hosts)
        for holder in ("node1", "node2"):
            first.until(f"raftctl units move nginx {holder}")
            hosts[holder].until("systemctl is-active dump.timer")
            for host in hosts.values():
                host.sh("systemctl start dump")
        runs = first.sh("raftctl jobs dump -o json").splitlines()
        assert [json.loads(run)["node"] for run in runs] == ["node2", "node1"]
        first.until("raftctl status --check")


def test_two_servers_fail_over_with_a_third_host_that_only_votes(hosts):
    follow(recipe("Two nodes"), hosts)
    voter = hosts["node3"]
    voter.until("raftctl status --check")
    holder = "none"
    for _ in range(2):
        holder = moves_from(holder, voter)
        hosts.power_off(holder)
        assert {holder, moves_from(holder, voter)} == {"node1", "node2"}
        voter.until("bash -c ': </dev/tcp/192.0.2.10/22'")
        hosts.power_on(holder)
        voter.until("raftctl units | grep -E ' runs .* node[12]$'")
    assert "node3 became leader in term" not in voter.whole_journal()
    hosts.power_off("node3")
    hosts["node1"].until("raftctl kv put a b && bash -c ': </dev/tcp/192.0.2.10/22'")


def test_the_dns_address_answers_over_udp_before_and_after_a_failover(system, shared, tmp_path):
    packages = ("unbound", "dns-root-data", "bind9-dnsutils", "iproute2")
    tree = debian.system(system.name.partition("-")[0], *packages)
    with Hosts.boot(tree, shared, tmp_path) as hosts:
        for host in hosts.values():
            host.sh("dpkg -i /shared/raftd.deb")
        hosts.form_cluster("--tokens")
        follow(recipe("A DNS server"), hosts)
        first, _, client = hosts.values()
        dig = "dig +notcp +ignore +tries=1 +time=1 @192.0.2.10"
        query = f"{dig} +short www.home.arpa"
        client.until("raftctl status --check")
        assert moves_from("none", client) == "node1"
        assert client.sh(query) == "192.0.2.80"
        assert "status: REFUSED" in client.sh(f"{dig} example.net")
        assert first.sh("unbound-control dump_infra") == "", "it has contacted a name server"
        client.until("raftctl units show 192.0.2.10 | grep 'preflight passes.*preflight passes'")

        first.sh("systemctl stop unbound")
        assert moves_from("node1", client) == "node2"
        assert client.until(query) == "192.0.2.80"
        first.sh("systemctl start unbound")
        first.until("raftctl status --check")
        hosts.power_off("node2")
        holder = moves_from("node2", client)
        holder_host, client = (first, client) if holder == "node1" else (client, first)
        assert client.until(query) == "192.0.2.80"

        # docs/ha/addresses.md: a socket on all addresses replies from the wrong address.
        file = "/etc/unbound/unbound.conf.d/local-zone.conf"
        holder_host.sh(f"raftctl units hold 192.0.2.10; sed -i /interface:/d {file}")
        holder_host.sh(f"echo 'interface: 0.0.0.0' >>{file}; systemctl restart unbound")
        assert client.sh(f"{query} +tcp") == "192.0.2.80"
        assert client.run(*query.split(), check=False).returncode == 9  # no reply
        holder_host.sh(f"echo 'interface-automatic: yes' >>{file}; systemctl restart unbound")
        assert client.sh(query) == "192.0.2.80"


@contextmanager
def provider(hosts, directory, refused):
    """An API on the hosts' bridge, which routes PUBLIC to any server but the `refused` ones."""

    class Api(BaseHTTPRequestHandler):
        def do_POST(self):
            node = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["server"]
            call = (self.path, self.headers["Authorization"])
            is_good = call == (f"/addresses/{PUBLIC}/assign", "Bearer s3cret")
            if is_good and node not in refused:
                route = ("route", "replace", PUBLIC, "via", ADDRESSES[node])
                subprocess.run(["ip", "-n", hosts.network, *route], check=True)
            self.send_response(201 if is_good and node not in refused else 403)
            self.send_header("Content-Length", "0")
            self.end_headers()

    key, certificate = directory / "api.key", directory / "api.pem"
    request = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=api.example.net"
    subprocess.run([*request.split(), "-keyout", key, "-out", certificate], check=True)
    for host in hosts.values():
        host.write("/etc/ssl/certs/ca-certificates.crt", certificate.read_text())
        host.sh(f"echo {CLIENT} api.example.net >>/etc/hosts")
        host.sh("ip link property add dev host0 altname eth0")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    hosts.add_client()
    with as_client(hosts, HTTPServer, (CLIENT, 443), Api) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever).start()
        try:
            yield
        finally:
            server.shutdown()


def as_client(hosts, function, *arguments):
    with ThreadPoolExecutor(1, initializer=hosts.become_client) as pool:
        return pool.submit(function, *arguments).result()


def test_an_address_that_a_provider_assigns_fails_over_through_its_api(three_hosts, tmp_path):
    hosts, refused = three_hosts, set()

    def is_reached(node):
        with as_client(hosts, socket.create_connection, (PUBLIC, 22), 10):
            return PUBLIC in hosts[node].until(f"ss -Htn src {PUBLIC} | grep .")

    with provider(hosts, tmp_path, refused):
        follow(recipe("An address that a provider"), hosts, "TOKEN=s3cret SERVER=$NODE")
        hosts["node1"].until("raftctl status --check")
        first = moves_from("none", hosts["node1"])
        second, third = (node for node in hosts if node != first)
        assert is_reached(first)
        refused.add(second)
        hosts.power_off(first)
        assert moves_from(first, hosts[third]) == third
        assert is_reached(third)
    assert all("s3cret" not in host.whole_journal() for host in hosts.values())


def test_backups_are_copied_and_a_failed_copy_is_reported(three_hosts):
    first, _, third = three_hosts.values()
    first.until("raftctl kv put greeting hello")
    follow(recipe("Backups copied"), three_hosts)
    first.until("raftctl jobs | grep 'copy-backups.*success'")
    sums = "cd {}/node1; sha256sum *.db"
    assert third.sh(sums.format("/srv/copies/raftd")) == first.sh(sums.format("/var/backups/raftd"))
    assert "whole" in third.sh("raftctl snapshot inspect /srv/copies/raftd/node1/*.db")
    fetch = "rsync -r -e 'ssh -i /root/copy-backups' copies@192.0.2.3:node1 /root/back"
    assert "not allowed" in first.run("sh", "-c", fetch, check=False).stderr

    third.sh("touch -d '61 days ago' /srv/copies/raftd/node1/old.db")
    third.sh("systemd-tmpfiles --clean copies.conf")
    assert third.sh(sums.format("/srv/copies/raftd")) == first.sh(sums.format("/var/backups/raftd"))

    third.sh("rm /srv/copies/.ssh/authorized_keys")
    first.sh(
        "raftctl kv delete raftd/jobs/copy-backups; sleep 1"
    )  # backups are named by the second
    first.sh("systemctl start raftd-backup@node1")
    third.until("raftctl status --check | grep 'WARNING.*copy-backups'")
