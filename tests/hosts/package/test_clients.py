"""https:// works without certificate settings, in the sandbox of the unit."""

import sys

import pytest

from tests.compatibility.upgrade.history import V0_5_0
from tests.hosts.package import earlier
from tests.hosts.package.hosts import tokens_in

CONFIGURATION = """
[members]
node1 = ""
[etcd]
listen = "https://0.0.0.0:2379"
"""
CLIENT = """
import http.client, ssl, sys
context = ssl.create_default_context(cafile=sys.argv[1])
context.load_cert_chain(*sys.argv[2:])
connection = http.client.HTTPSConnection("127.0.0.9", 2379, context=context)
for key in ("YQ==", "Yg=="):
    connection.request("POST", "/v3/kv/put", '{"key": "%s"}' % key)
    response = connection.getresponse()
    response.read()
    print(response.status)
"""


def test_a_client_connects_to_an_address_that_no_setting_names(host, tmp_path):
    host.in_network("ip", "address", "replace", "127.0.0.9/32", "dev", "lo")
    host.write("/etc/raftd/node1.toml", CONFIGURATION)
    host.run("systemctl", "start", "raftd@node1")
    place = host.sh("mktemp -d").strip()
    host.sh(f"cd {place} && raftctl clients key app && raftctl clients ca --timeout 60 > ca.pem")
    host.sh(f"raftctl clients add app {place}/app.pem --write a")
    files = [tmp_path / name for name in ("ca.pem", "app.pem", "app.key")]
    for file in files:
        file.write_text(host.sh(f"cat {place}/{file.name}"))
    assert host.in_network(sys.executable, "-c", CLIENT, *map(str, files)).split() == ["200", "403"]


@pytest.mark.long
def test_the_ca_bundle_file_appears_with_an_upgrade_and_stays_until_a_purge(machine, shared):
    host, read = machine, "runuser -u nobody -- cat /var/lib/raftd-ca/node1.pem"
    (shared / "0.5.0.deb").write_bytes(earlier.package_of(V0_5_0).read_bytes())
    host.sh("dpkg -i /shared/0.5.0.deb")
    host.write("/etc/raftd/node1.toml", CONFIGURATION)
    host.sh("systemctl start raftd@node1")
    bundle = host.until("raftctl clients ca")
    host.sh("systemctl stop raftd@node1 && dpkg -i /shared/raftd.deb")
    host.sh("systemctl start raftd@node1")
    assert host.until(read) == bundle
    assert host.sh("stat -c %a /var/lib/raftd/node1 /run/raftd/node1").split() == ["700", "750"]
    assert host.sh("runuser -u nobody -g raftd -- raftctl clients ca 2>&1") == bundle
    assert host.run("sh", "-c", "raftctl clients ca >/dev/full", check=False).returncode
    assert host.run("raftctl", "kv", "get", "raftd/etcd/exported", check=False).returncode

    for damage in ("chmod 700", "chown root"):
        host.sh(f"{damage} /var/lib/raftd-ca")
        host.until("raftctl doctor | grep bundle-file")
        host.sh("systemd-tmpfiles --create raftd.conf")
        host.until("! raftctl doctor | grep bundle-file")
    host.sh("rm -r /var/lib/raftd-ca && systemctl restart raftd@node1")
    host.until("raftctl doctor | grep bundle-file")
    host.sh("systemd-tmpfiles --create raftd.conf && systemctl restart raftd@node1")
    host.until(read)

    host.sh("systemctl disable --now raftd@node1")
    assert host.sh(read) == bundle
    host.run("systemctl", "reboot", check=False)
    host.wait_for_reboot()
    assert (host.show("raftd@node1", "ActiveState"), host.sh(read)) == ("inactive", bundle)
    host.sh("dpkg --purge raftd && test ! -e /var/lib/raftd-ca")


@pytest.mark.long
def test_join_points_out_a_missing_etcd_port(hosts):
    first = hosts["node1"]
    first.write("/etc/raftd/node1.toml", '[etcd]\nlisten = "https://192.0.2.1:2379"\n')
    tokens = tokens_in(first.sh("raftd init --tokens node1=192.0.2.1 node2=192.0.2.2"))
    bundle = first.until("raftctl clients ca")
    joined = hosts["node2"].run("raftd", "join", text=tokens["node2"])
    assert "have an etcd port, but node2 has none" in joined.stdout
    assert hosts["node2"].until("cat /var/lib/raftd-ca/node2.pem") == bundle
