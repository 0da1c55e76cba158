"""https:// works without certificate settings, in the sandbox of the unit."""

import sys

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
