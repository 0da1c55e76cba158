"""Which files `raftctl units add` writes, keeps and deletes, and which plans it refuses."""

import pytest

from raftd.ha.base.failure import Failure
from raftd.ha.provision import plan
from raftd.ha.provision.existing import local_unit
from raftd.ha.provision.own_files import OwnFiles
from tests.raftd.ha.provision.setups import DISK, MOUNT, PART, WRAPPER, ask
from tests.raftd.ha.unit_graph import APP, BOOT, IP, IP_ETH1, graph


def written(own, asked, *facts):
    made = plan.make(asked, graph(*facts))
    for path, body in made.writes.items():
        own.write(path, body)
    return made


def test_a_replacing_add_drops_omitted_options_but_still_starts_the_triggers_it_disabled(own):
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


def test_each_instance_requires_the_disk_even_after_an_add_that_omits_it(own, with_disk):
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
