"""Floating addresses with the real kernel, in a network namespace of their own."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.system
BEGINNING = """
from ipaddress import ip_address
from raftd.ha.address import kernel, main, neighbours
host = kernel.Kernel()
"""


def printed(program, *before):
    if subprocess.run(["unshare", "--net", "true"], check=False).returncode:
        pytest.skip("needs the right to make network namespaces")
    command = ["unshare", "--net", *before, sys.executable, "-c", BEGINNING + program]
    return subprocess.check_output(command, text=True).split()


def test_only_a_router_says_that_it_is_one():
    program = """
for value in "010":
    with open("/proc/sys/net/ipv6/conf/lo/forwarding", "w") as setting:
        setting.write(value)
    (told, _), _ = neighbours.icmp_packets(ip_address("2001:db8::10"), host.link(1))
    print(hex(told[4]))
"""
    assert printed(program) == ["0x20", "0xa0", "0x20"]


def test_an_old_kernel_loses_the_floating_address_and_keeps_others():
    program = """
import os
kernel._MADE_BY = 999  # an attribute that this kernel ignores, too
os.system("ip address add 192.0.2.1/24 dev lo")
for ip in ("192.0.2.10", "2001:db8::10"):
    host.add(ip_address(ip), 1, 32)
print(len(host.addresses(4) + host.addresses(6)))
for name in ("192.0.2.10/24", "2001:db8::10/64", "192.0.2.1/24"):
    main.main(["remove", name])
print(*(each.ip for each in host.addresses(4) + host.addresses(6)))
"""
    assert printed(program, "setarch", "--uname-2.6") == ["3", "192.0.2.1"]
