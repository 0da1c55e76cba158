"""How the arguments of `raftctl units add` become unit names and settings."""

import tomllib

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from raftd.ha.base.failure import Failure
from raftd.ha.local import settings
from raftd.ha.provision import request
from raftd.ha.provision.own_files import as_toml
from tests.raftd.ha.provision.setups import (
    ask,
)
from tests.raftd.ha.unit_graph import IP, IP_ETH1


@pytest.mark.parametrize(
    "word, unit",
    [
        ("192.0.2.10/255.255.255.0", IP),
        ("192.0.2.10/24/eth1", IP_ETH1),
        (IP_ETH1, IP_ETH1),
        ("2001:DB8:0::10/64", "raftd-address@2001:db8::10-64.service"),
        ("tigervncserver@:1", "tigervncserver@:1.service"),
        ("3proxy", "3proxy.service"),
    ],
)
def test_each_unit_gets_its_canonical_name(word, unit):
    assert ask(word).unit == unit


@pytest.mark.parametrize("interface", ["br-lan", "eth0.7", "a%i'@;", "x.target", "büro"])
def test_an_interface_name_survives_the_escaping_in_the_unit_name(interface):
    assert request.wanted_by(ask("192.0.2.10/24", interface=interface).unit).interface == interface


@pytest.mark.parametrize(
    "words, options, advice",
    [
        ("", {}, "specify a service"),
        ("192.0.2.10", {}, "192.0.2.10/24"),
        ("192.0.2.300/24", {}, "not an IP address"),
        ("192.0.2.255/24", {}, "broadcast"),
        ("fe80::1%eth0/64", {}, "--interface"),
        ("192.0.2.10/24 192.0.2.11/24", {}, "--name"),
        ("app 192.0.2.10/24 192.0.2.10/25", {}, "twice"),
        ("192.0.2.10/24", {"name": "../x"}, "--name"),
        ("192.0.2.10/24", {"interface": "a\nb"}, "interface name"),
        ("../app", {}, "unit name"),
        ("app.socket", {}, "not a service"),
        ("app", {"ttl": "2min"}, "^--ttl: '2min' is out of range"),
        ("app", {"ttl": "soon"}, "--ttl"),
        ("app", {"ttl": "5", "fence": True}, "with fencing, --ttl must be at least 25"),
        ("app", {"stop_time": "20"}, "--stop-time must be well below --ttl"),
        ("app", {"grace": "20"}, "--check"),
        ("app", {"tcp": "80", "grace": "2d"}, "^--check-grace: '2d' is out of range"),
        ("app", {"tcp": "80", "no_check": True}, "contradicts --no-check"),
        ("app", {"notify": " "}, "^--notify: .* use a shell command"),
        ("app", {"ttl": "grace"}, "^--ttl: 'grace' is not a duration"),
        ("app", {"notify": "s3cret\udcff"}, "UTF-8"),
        ("app", {"exclusive": True}, "--check"),
        ("app", {"tcp": "80", "command": "true"}, "exactly one"),
        ("app", {"command": "\udcff"}, "UTF-8"),
        ("app", {"http": "http://me:s3cret@localhost/"}, "without credentials"),
    ],
)
def test_invalid_arguments_are_a_usage_error_with_advice_and_without_secrets(
    words, options, advice
):
    with pytest.raises(Failure, match=advice) as raised:
        ask(words, **options)
    assert raised.value.code == 2
    assert "s3cret" not in str(raised.value)


def test_only_the_check_of_an_address_is_fast_and_optional():
    def check(words, **options):
        found = settings.from_table(ask(words, tcp="80", **options).table).check
        return found.interval_s, found.failures, found.required

    assert check("192.0.2.10/24") == check("192.0.2.10/24", name="web") == (1, 2, False)
    assert check("192.0.2.10/24", exclusive=True) == (1, 2, True)
    assert check("app 192.0.2.10/24") == (2, 3, True)


@given(st.text())
@example('"\n[x]\r\x7f\\\U0001f600')
def test_any_check_command_is_read_back_unchanged_from_the_settings_file(command):
    table = {"ttl": "3s", "check": {"command": command, "required": False}}
    assert tomllib.loads(as_toml(table)) == table
