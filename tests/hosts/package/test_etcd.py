"""The etcd port works with the package's libraries, in the sandbox of the unit."""

import sys

from tests.raftd.etcd.authority import Authority
from tests.support.paths import REPOSITORY

CONFIGURATION = """
[members]
node1 = ""
[etcd]
listen = ["http://127.0.0.1:2379", "https://127.0.0.1:2380"]
allow_plaintext = true
ca_file = "/etc/raftd/ca.pem"
cert_file = "/etc/raftd/server.pem"
key_file = "/etc/raftd/server.key"
"""
CLIENT = """
import ssl, sys
_, sys.path[0], authority, *own = sys.argv
from tests.raftd.etcd.clients import Grpc, Json
context = ssl.create_default_context(cafile=authority)
context.load_cert_chain(*own)
with Grpc("http://127.0.0.1:2379") as plain, Json("https://127.0.0.1:2380", context) as secure:
    plain.call("Put", key=b"a", value=b"1")
    print(secure.call("Put", key=b"a", value=b"2", prev_kv=True)["prev_kv"]["value"])
"""


def test_the_etcd_port_serves_grpc_in_plaintext_and_json_over_tls(host, tmp_path):
    authority = Authority(tmp_path)
    for file in (authority.file, *authority.issue("server")):
        host.write(f"/etc/raftd/{file.name}", file.read_text())
    host.write("/etc/raftd/node1.toml", CONFIGURATION)
    host.sh("cd /etc/raftd; chown raftd server.key; chmod 400 server.key")
    host.run("systemctl", "start", "raftd@node1")
    host.run("systemctl", "reload", "raftd@node1")
    host.sh("raftctl clients add app --write a --timeout 60")
    arguments = map(str, [REPOSITORY, authority.file, *authority.issue("app")])
    assert host.in_network(sys.executable, "-c", CLIENT, *arguments).strip() == "MQ=="
    assert host.sh("raftctl kv get a").strip() == "2"
    assert "google/_upb" in host.sh(f"cat /proc/{host.show('raftd@node1', 'MainPID')}/maps")
