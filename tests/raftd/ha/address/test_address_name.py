"""The name of a raftd-address@ service is parsed, or refused with a reason."""

from __future__ import annotations

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from raftd.ha.address.errors import AddressError
from raftd.ha.address.name import parse
from raftd.ha.base.exit_codes import ExitCode


@pytest.mark.parametrize(
    ("name", "interface"),
    [
        ("192.0.2.10/24", ""),
        ("192.0.2.10/24/eth1", "eth1"),
        ("192.0.2.10/24/br/lan", "br-lan"),  # systemd makes a slash of each dash
        ("192.0.2.10/24/br-lan", "br-lan"),  # but not if systemd-escape was used
        ("192.0.2.0/31", ""),
        ("192.0.2.10/32", ""),
        ("2001:db8::10/64", ""),
        ("2001:db8::ffff:ffff:ffff:ffff/64", ""),
    ],
)
def test_a_name_is_parsed_into_an_address_a_network_and_an_optional_interface(
    name: str, interface: str
) -> None:
    wanted = parse(name)
    assert f"{wanted.ip}/{wanted.network.prefixlen}" == "/".join(name.split("/")[:2])
    assert wanted.interface == interface


@pytest.mark.parametrize(
    ("name", "reason"),
    [
        ("foo", "raftd-address@foo: the name must be an address and the prefix length"),
        ("192.0.2.10", "raftd-address@192.0.2.10: the name must be an address"),
        ("192.0.2.10/33", "the name must be an address"),
        ("192.0.2.10/eth1", "the name must be an address"),
        ("192.0.2.0/24", "192.0.2.0 is the network address of 192.0.2.0/24"),
        ("192.0.2.255/24", "192.0.2.255 is the broadcast address of the network 192.0.2.0/24"),
        ("2001:db8::/64", "2001:db8:: is the network address of"),
        ("224.0.0.18/24", "a multicast, loopback or unspecified address"),
        ("127.0.0.1/8", "a multicast, loopback or unspecified address"),
        ("::/0", "a multicast, loopback or unspecified address"),
        # Otherwise one address would have several names, and so several locks.
        ("2001:DB8::10/64", "use raftd-address@2001:db8::10-64 instead"),
        ("192.0.2.10/255.255.255.0", "use raftd-address@192.0.2.10-24 instead"),
        ("192.0.2.10/024", "use raftd-address@192.0.2.10-24 instead"),
        ("fe80::1%eth0/64", "use raftd-address@fe80::1-64 instead"),
    ],
)
def test_an_invalid_name_is_refused_with_the_reason(name: str, reason: str) -> None:
    with pytest.raises(AddressError) as caught:
        parse(name)
    assert reason in str(caught.value)
    assert caught.value.code == ExitCode.USAGE


@given(st.text(alphabet="0123456789abcdef.:/%-x", max_size=30) | st.text())
@example("::ffff:192.0.2.10/96")
def test_any_name_is_parsed_or_refused_with_a_message(name: str) -> None:
    try:
        wanted = parse(name)
    except AddressError as problem:
        assert str(problem)
    else:
        assert wanted.ip in wanted.network
