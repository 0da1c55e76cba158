"""`members set-address` accepts HOST and HOST:PORT."""

import pytest

from raftd.config import short_address
from raftd.setting_table import InvalidSetting


@pytest.mark.parametrize(
    ("place", "current", "expected"),
    [
        ("192.0.2.9", "tls+tcp://old:7003", "tls+tcp://192.0.2.9:7003"),
        ("Host:8", "tls+tcp://old:7003", "tls+tcp://host:8"),
        ("host", "tcp://old:7003", "tcp://host:7003"),
        ("2001:db8::1", "tls+tcp://old:7003", "tls+tcp://[2001:db8::1]:7003"),
        ("[2001:db8::1]:8", "tcp://old:7003", "tcp://[2001:db8::1]:8"),
        ("host", "", "tls+tcp://host:7001"),
        ("host", "ipc:///srv/peer.sock", "tls+tcp://host:7001"),
    ],
)
def test_a_member_keeps_what_the_short_address_omits(place, current, expected):
    assert short_address.changed(place, current) == expected


@pytest.mark.parametrize("place", ["", "host:", "host:0", "host:x", "0.0.0.0:1", "a b", "1.2.3"])
def test_an_invalid_short_address_is_rejected(place):
    with pytest.raises(InvalidSetting):
        short_address.changed(place, "tls+tcp://old:7003")
