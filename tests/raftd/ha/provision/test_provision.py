"""The arguments, files and plans of `raftctl units add`."""

from __future__ import annotations

import tomllib

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from raftd.ha.base.failure import Failure
from raftd.ha.disk import copy as copies
from raftd.ha.local import settings
from raftd.ha.provision import plan, request
from raftd.ha.provision.existing import local_unit
from raftd.ha.provision.own_files import OwnFiles, as_toml
from tests.raftd.ha.disk_host import RECORD
from tests.raftd.ha.unit_graph import APP, BOOT, IP, IP_ETH1, graph

DISK, MOUNT, PART = "raftd-disk@shop.service", "srv-shop.mount", "app@main.service"
WRAPPER = (f"{MOUNT} pulls {DISK}", f"{APP} pulls {PART}", f"{PART} part_of {APP}")


def ask(words, *, interface=None, name=None, **options):
    asked = request.for_units(words.split(), [], interface, name)
    return request.with_settings(asked, options)


def written(own, asked, *facts):
    made = plan.make(asked, graph(*facts))
    for path, body in made.writes.items():
        own.write(path, body)
    return made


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
def test_the_address_process_gets_the_same_interface(interface):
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
        ("app", {"ttl": "2min"}, "--ttl"),
        ("app", {"ttl": "soon"}, "--ttl"),
        ("app", {"ttl": "5", "fence": True}, "with --fence, --ttl must be at least 25"),
        ("app", {"stop_time": "20"}, "--stop-time must be well below --ttl"),
        ("app", {"grace": "20"}, "--check"),
        ("app", {"tcp": "80", "grace": "2d"}, "--check-grace must be"),
        ("app", {"tcp": "80", "no_check": True}, "contradicts --no-check"),
        ("app", {"notify": " "}, "--notify must look like"),
        ("app", {"notify": "s3cret\udcff"}, "UTF-8"),
        ("app", {"exclusive": True}, "--check"),
        ("app", {"tcp": "80", "command": "true"}, "exactly one"),
        ("app", {"command": "\udcff"}, "UTF-8"),
        ("app", {"http": "http://me:s3cret@localhost/"}, "without credentials"),
    ],
)
def test_invalid_arguments_get_advice(words, options, advice):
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
def test_any_command_stays_text(command):
    table = {"ttl": "3s", "check": {"command": command, "required": False}}
    assert tomllib.loads(as_toml(table)) == table


def test_other_options_replace_the_files_but_keep_the_disabled_triggers(own):
    trigger = f"app.socket triggers {APP}"
    enabled = (trigger, "app.socket is enabled", f"{BOOT} pulls app.socket")
    asked = ask("app 192.0.2.10/24", command="true")
    assert written(own, asked, *enabled).disables == ["app.socket"]
    assert own.settings.stat().st_mode & 0o777 == 0o600
    loaded = (trigger, f"{APP} pulls app.socket", f"{APP} pulls {IP}")
    assert not written(own, asked, *loaded).writes
    made = written(own, ask("app"), *loaded)
    assert made.writes == {own.drop_in(APP): "[Unit]\nWants=app.socket\n"}
    assert (made.deletes, made.names) == ([own.settings], [APP, "app.socket"])


def test_edited_files_are_used_but_never_changed(own):
    asked, loaded = ask("app 192.0.2.10/24", tcp="80"), f"{APP} pulls {IP}"
    for path in (paths := list(written(own, asked).writes)):
        path.write_text(f"{path.read_text()}# mine\n")
    for each in (asked, ask("app")):
        made = written(own, each, loaded)
        assert (made.writes, made.deletes, made.kept) == ({}, [], paths)
    for each in (ask("app", tcp="81"), ask("app", ttl="5"), ask("app 192.0.2.11/24")):
        with pytest.raises(Failure, match="does not overwrite"):
            written(own, each, loaded)
    assert own.other_starters(IP) == {own.drop_in(APP): APP}


@pytest.mark.parametrize("word, unit", [("web", "web.target"), ("192.0.2.10", IP_ETH1)])
def test_remove_finds_the_files_of_an_interrupted_command(own, word, unit):
    assert local_unit(word) is None
    OwnFiles(unit).write(OwnFiles(unit).settings, "ttl = 3\n")
    assert local_unit(word) == unit


@pytest.fixture
def with_disk(tmp_path, monkeypatch):
    monkeypatch.setattr(copies, "SAVED", str(tmp_path))
    copies.Copy("shop", "node1", "/none", "/dev/x", 100, MOUNT, RECORD).save()
    return lambda words, disk="shop": request.with_disks(ask(words), [disk], ["shop", "far"])


def test_a_disk_is_required_by_each_instance_and_outlasts_other_options(own, with_disk):
    assert written(own, with_disk("app 192.0.2.10/24"), *WRAPPER).disks == [DISK]
    assert not written(own, with_disk("app 192.0.2.10/24"), *WRAPPER).writes
    written(own, ask("app"), *WRAPPER)
    text = "[Unit]\nRequiresMountsFor=/srv/shop\n"
    assert own.found() == {own.drop_in(APP): text, own.drop_in(PART): text}


@pytest.mark.parametrize(
    "words, disk, code, text",
    [
        ("app", "../shop", 5, "there is no disk"),
        ("app", "far", 5, "this host has no copy"),
        ("192.0.2.10/24", "shop", 2, "applies to a service"),
        ("app", "shop", 6, "is running without the disk"),
    ],
)
def test_a_disk_that_cannot_be_used_is_refused(own, with_disk, words, disk, code, text):
    with pytest.raises(Failure, match=text) as raised:
        written(own, with_disk(words, disk), *WRAPPER, f"{PART} is active")
    assert raised.value.code == code


def test_an_edited_drop_in_must_already_require_the_disk(own, with_disk):
    written(own, with_disk("app"), *WRAPPER)
    own.drop_in(PART).write_text("[Unit]\n")
    with pytest.raises(Failure, match="lacks RequiresMountsFor=/srv/shop"):
        written(own, with_disk("app"), *WRAPPER)
    assert not written(own, with_disk("app"), *WRAPPER, f"{PART} requires {MOUNT}").writes
