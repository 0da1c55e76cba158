"""At boot, a node waits only for its own network, and lock holders wait for the whole network."""

import pytest

from tests.hosts.package.hosts import ADDRESSES
from tests.support.waiting import wait_until

UNITS = "/etc/systemd/system"
WAITING = "raftd-elect@app raftd-replica@none job"
PORTS = """
[etcd]
listen = ["https://0.0.0.0:2379", "https://late.test:2380"]
[metrics]
listen = ["192.0.2.1:9723", "[2001:db8::1]:9723"]
"""
CLIENT = """
import socket, ssl
context = ssl.create_default_context(cafile="/tmp/ca.pem")
for host, port in ("192.0.2.1", 2379), ("late.test", 2380):
    context.wrap_socket(socket.create_connection((host, port)), server_hostname=host)
for host in "192.0.2.1", "2001:db8::1":
    socket.create_connection((host, 9723))
assert socket.socket().connect_ex(("127.0.0.1", 2380)), "it still listens on all addresses"
"""
SERVICE = """
[Unit]
{}
[Service]
ExecStart=sleep infinity
[Install]
WantedBy=multi-user.target
"""
LIKE_CHRONY_AND_BIND = """
Wants=network-online.target time-sync.target nss-lookup.target
After=network-online.target
Before=time-sync.target nss-lookup.target
"""
NETWORK = {
    "20-idle.netdev": "[NetDev]\nName=idle0\nKind=veth\n[Peer]\nName=cable0",
    "20-idle.network": "[Match]\nName=idle0\n[Network]\nAddress=198.51.100.1/24\n"
    "LinkLocalAddressing=no",
    "10-host0.network": "[Match]\nName=host0\n[Link]\nUnmanaged=yes",
}


@pytest.mark.long
def test_a_link_without_carrier_delays_the_services_but_not_the_node(three_hosts):
    host = three_hosts["node1"]
    for name, text in NETWORK.items():
        host.write(f"/etc/systemd/network/{name}", text)
    units = {"app": "", "job": "After=raftd-nodes.target", "clock": LIKE_CHRONY_AND_BIND}
    for name, text in units.items():
        host.write(f"{UNITS}/{name}.service", SERVICE.format(text))
    host.run("tee", "-a", "/etc/raftd/node1.toml", text=PORTS)
    host.write("/etc/nsswitch.conf", "hosts: files\n")
    host.write("/root/client.py", CLIENT)
    host.sh(f"systemctl enable clock {WAITING}; touch /run/first-boot")
    host.run("systemctl", "reboot", check=False)

    host.until("test ! -e /run/first-boot; systemctl is-active raftd@node1")
    host.run("systemctl", "restart", "raftd@node1")  # it does not wait for a missing address
    missing = f"this host does not have the address {ADDRESSES['node1']}"
    host.until(f"raftctl status 2>&1 | tr -s ' \n' ' ' | grep '{missing}'")
    assert missing in host.journal("-b", "-t", "raftd")

    for address in ("2001:db8::1/64", "192.0.2.1/24"):
        host.in_network("ip", "address", "add", address, "dev", "host0")
    assert "tentative" in host.in_network("ip", "address")
    host.in_network("ip", "link", "set", "host0", "up")
    host.sh("echo 192.0.2.1 late.test >>/etc/hosts")
    host.until("raftctl kv put early 1; raftctl clients ca >/tmp/ca.pem")
    host.until("python3 /root/client.py", 15)
    assert "in use" not in host.journal("-b", "-t", "raftd")
    for unit in ("network-online.target", *WAITING.split()):
        assert host.show(unit, "InactiveExitTimestampMonotonic") == "0", unit

    host.in_network("ip", "link", "set", "cable0", "up")
    host.wait_for_reboot()
    host.until("systemctl is-active app")
    host.run("systemctl", "poweroff", check=False)
    wait_until(host.is_off, "the host is off")
    journal = host.whole_journal()
    assert "ordering cycle" not in journal
    order = ("Stopped raftd-elect@", "Stopping raftd@", "Stopped raftd@", "Stopped target network.")
    places = [journal.rindex(each) for each in order]
    assert places == sorted(places)
