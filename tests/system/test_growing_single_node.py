"""`raftd init --tokens` on a host whose single node has data: real daemons, and a fake systemd."""

from __future__ import annotations

import re
import shlex
import socket
from pathlib import Path

import pytest

from raftd.client.calls import Call
from raftd.setup.local_node import LocalNode, NodeUnit
from tests.support.certificates import needs_openssl
from tests.system.single_node import ALONE, finish

pytestmark = needs_openssl


def init(systemd, *members, status=0):
    words = members or systemd.site.members
    return systemd.host.raftd("init", "--tokens", *words, status=status)


def members_of(host):
    return {each["name"]: each["address"] for each in host.wait_until_up()["members"]}


def run_advice(host, said):
    host.raftd(*shlex.split(re.search("`raftd (init .*?)`", said)[1]))


def interrupt_at(step, patch):
    """Interrupt the command before its change number `step`. Returns the changes it has begun."""
    begun = []

    def wrap(function):
        def wrapper(self, *words, **more):
            if not isinstance(words[0], Call) or words[0].changes:
                begun.append(words)
                if len(begun) == step:
                    raise KeyboardInterrupt
            return function(self, *words, **more)

        return wrapper

    for owner, name in ((LocalNode, "do"), (NodeUnit, "run"), (Path, "replace")):
        patch.setattr(owner, name, wrap(getattr(owner, name)))
    return begun


@pytest.mark.parametrize("reboots", [False, True])
def test_init_resumes_after_an_interruption_at_any_step(systemd, monkeypatch, reboots):
    del systemd.site.members[2]  # a third member would only repeat the steps for the second
    systemd.single()
    with monkeypatch.context() as patch:
        steps = interrupt_at(None, patch)
        init(systemd)
    assert len(steps) >= 8
    for step in range(1, len(steps) + 1):
        systemd.host.kill()
        host = systemd.single()
        with monkeypatch.context() as patch:
            interrupt_at(step, patch)
            init(systemd, status=1)
        if reboots:
            host.kill()
        finish(systemd)


def test_init_resumes_if_the_node_is_killed_while_it_generates_its_key(systemd):
    host = systemd.single()
    host.ctl("members", "set-address", "node1", f"tls+tcp://{host.place}")
    with host.client() as client:
        client.call("Node.RenewKeys", first=True)
    host.kill()
    finish(systemd)


def test_init_grows_a_stopped_node_and_keeps_its_listen_setting(systemd):
    host = systemd.single()
    host.stop()
    listen = f'listen = "tls+tcp://{host.place}"\n'
    host.config.write_text(listen + host.config.read_text().removesuffix(ALONE))
    finish(systemd)
    assert listen in host.config.read_text()


def test_mistakes_change_nothing(systemd):
    host = systemd.single()
    before = host.config.read_text(), host.pid, members_of(host)
    assert "not this host" in init(systemd, "node1=203.0.113.9", status=64).stderr
    with socket.create_server(("127.0.0.1", int(host.place.partition(":")[2]))):
        assert host.place in init(systemd, status=75).stderr
    assert (host.config.read_text(), host.pid, members_of(host)) == before
    assert host.keyring.roster is None


def test_init_refuses_a_node_that_already_has_an_address(systemd):
    host = systemd.single()
    url = f"tcp://{host.place}"
    host.ctl("members", "set-address", "node1", url)
    assert f"node1={url}" in init(systemd, status=64).stderr
    host.stop()
    assert f"node1={url}" in init(systemd, status=64).stderr
    host.config.write_text(host.config.read_text().replace('node1 = ""', f'node1 = "{url}"'))
    assert "raftctl members" in init(systemd, "--force", *systemd.site.members, status=64).stderr
    assert (members_of(host), host.keyring.roster) == ({"node1": url}, None)


def test_repeating_init_does_not_change_a_cluster(systemd):
    host = systemd.single()
    finish(systemd)
    host.ctl("members", "remove", "node3")
    before = host.pid, members_of(host)
    assert systemd.site.init() == {}
    init(systemd, systemd.site.members[0], "other=127.0.0.1:1", status=64)
    assert (host.pid, members_of(host)) == before


def test_without_systemd_the_administrator_restarts_the_node(systemd, monkeypatch):
    host = systemd.single()
    monkeypatch.setattr(NodeUnit, "exists", lambda _: False)
    assert f"raftd run --config {host.config}" in init(systemd, status=75).stderr
    host.stop()
    systemd.start()
    assert list(systemd.site.init()) == ["node2", "node3"]


def test_init_refuses_another_name_for_the_first_node_with_advice_that_works(systemd):
    host = systemd.single()
    members = f"alpha={host.place}", "node1=127.0.0.1:1"
    systemd.is_broken = True
    assert "Failed to connect" in init(systemd, *members, status=1).stderr
    systemd.is_broken = False
    assert "`systemctl disable --now raftd@node1`" in init(systemd, *members, status=64).stderr
    host.stop()
    systemd.is_enabled = True
    said = init(systemd, *members, status=64).stderr
    assert not list(host.directory.parent.rglob("alpha*"))
    run_advice(host, said)
    assert members_of(host)["node1"] == f"tls+tcp://{host.place}"


def test_members_add_on_a_single_node_prints_the_init_command(systemd):
    host = systemd.single()
    for words, status, expected in (
        ("node2 127.0.0.2", 2, "`raftd init --tokens node1=127.0.0.1 node2=127.0.0.2`"),
        ("node2 tcp://127.0.0.2:9", 6, "node1=127.0.0.1 node2=tcp://127.0.0.2:9`"),
        ("node2 127.0.0.2 --learner", 2, "node1=127.0.0.1`; then run `raftctl members add"),
        ("node1 127.0.0.2", 2, "choose another name"),
        ("node2 127.0.0.2:x", 2, "the port is not a number"),
        ("no/de 127.0.0.2", 2, "not a valid name"),
    ):
        assert expected in host.ctl("members", "add", *words.split(), status=status).stderr
