"""Only root can read a settings file, and `raftctl units show` still works for other users."""

import json
import os

import pytest

from raftctl.commands.ha import units_show
from raftd.ha.local import settings
from raftd.ha.local.files import Files
from raftd.ha.local.settings_review import in_effect
from raftd.ha.provision import visible
from raftd.ha.provision.own_files import OwnFiles
from raftd.workloads import agents
from raftd.workloads.keys import place_of, report_of
from raftd.workloads.status import QueueStatus
from tests.raftd.ha.provision.conftest import own
from tests.raftd.ha.provision.setups import apply, ask, elected
from tests.raftd.ha.unit_graph import APP, IP, graph
from tests.support import canned
from tests.support.key_store import KeyStore

__all__ = ["elected", "own"]
SECRET = "PGPASSWORD=s3cret true"
OPTIONS = {"ttl": "40", "preflight": SECRET, "notify": SECRET, "http": "http://localhost/s3cret"}


@pytest.mark.parametrize("key", OPTIONS)
def test_settings_are_private_and_drop_ins_are_readable(own, key):
    apply(own, ask("app 192.0.2.10/24", **{key: OPTIONS[key]}))
    modes = {path: path.stat().st_mode & 0o777 for path in own.found()}
    assert modes == {own.settings: 0o600, own.drop_in(APP): 0o644}


@pytest.fixture
def store(own, fake_node, monkeypatch):
    """Return the store of a cluster with a host that has app, but no systemd."""
    fake_node.answers["GetStatus"] = {"status": canned.healthy() | {"node": "node1"}}
    fake_node.answers["List"] = {"leases": []}
    monkeypatch.setattr(units_show, "Graph", lambda *_: graph())
    return KeyStore(fake_node)


def report(store, name, lease):
    """Publish what an agent with this host's settings reports."""
    chosen = settings.load(name)
    fence = agents.FENCE_ON if chosen.margins.fences else ""
    own_report = agents.Report(fence=fence, in_effect=in_effect(chosen, [name]))
    store.set(place_of(name, lease), QueueStatus.WAITS)
    store.set(report_of(name, lease), agents.encode(own_report))


def leave_root(monkeypatch):
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    monkeypatch.setattr(os, "access", lambda path, *_, **__: not str(path).endswith(".toml"))
    monkeypatch.setattr(settings, "read", lambda _: pytest.fail("the settings were read"))


@pytest.mark.parametrize(
    "words, options",
    [
        ("app", OPTIONS | {"fence": True, "stop_time": "7", "exclusive": True, "grace": "2m"}),
        ("app", {"ttl": "2.5"}),
        ("192.0.2.10/24", {"command": SECRET}),
    ],
)
def test_another_user_sees_the_same_settings_without_commands_and_urls(
    raftctl, store, monkeypatch, words, options
):
    name = APP if words == "app" else IP
    Files(name).register()
    apply(OwnFiles(name), ask(words, **options))
    report(store, name, 1)
    expected = json.loads(raftctl("-ojson", "units", "show", name).text)
    for key in {"preflight", "notify"} & options.keys():
        expected[key] = visible.HIDDEN
    if expected["check"]:
        expected["check"]["target"] = visible.HIDDEN
    expected |= {"add_command": None, "edited_files": []}

    leave_root(monkeypatch)
    assert json.loads(raftctl("-ojson", "units", "show", name).text) == expected
    shown = raftctl("units", "show", name)
    assert (shown.code, "TTL" in shown.text, "s3cret" in shown.text) == (0, True, False)


def test_the_settings_are_unknown_if_only_another_host_reports(own, raftctl, store, monkeypatch):
    apply(own, ask("app", **OPTIONS))
    report(store, APP, 2)
    leave_root(monkeypatch)
    shown = raftctl("units", "show", "app")
    assert (shown.code, shown.err, "TTL" in shown.text) == (0, "", False)
    assert "Settings   unknown" in shown.text
    assert json.loads(raftctl("-ojson", "units", "show", "app").text)["ttl_ms"] is None
