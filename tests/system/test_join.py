"""Tokens and own keys with real daemons, TLS and openssl. The simulation has more cases."""

from __future__ import annotations

import json
import re
import shutil
import socket
from pathlib import Path

import msgspec
import trio

from raftd.config import config
from raftd.setup import new_host
from raftd.setup.local_node import LocalNode
from raftd.transport import anonymous
from raftd.wire import joining
from tests.support.certificates import make, needs_openssl
from tests.support.waiting import wait_until
from tests.system.joining import renewal

pytestmark = needs_openssl


def _tokens(done):
    return {joining.read_token(each).name: each for each in re.findall(r"raftd1_\S+", done.stdout)}


def _changed(token, **fields):
    return joining.write_token(msgspec.structs.replace(joining.read_token(token), **fields))


def _interrupt(*_, **__):
    raise KeyboardInterrupt


def _renew(hosts, command):
    with renewal(hosts):
        hosts[1].ctl("members", command)


def test_mistakes_and_interruptions_do_not_use_a_token_up(site, monkeypatch):
    one, two, three = site.three
    one.config.write_text(one.config.read_text() + "history_days = 7\n")
    with monkeypatch.context() as patch:
        patch.setattr(LocalNode, "write_configuration", _interrupt)
        one.raftd("init", "--tokens", *site.members, status=1)
    before_the_start = site.init()["node2"]
    replaced = site.init()["node2"]
    assert "again with the same token" in two.raftd("join", text=replaced, status=75).stderr
    one.start()
    one.until(writable=True)
    tokens = site.init()
    token = tokens["node2"]
    for text, status, said in (
        (before_the_start, 75, "a key that does not match the token"),
        (replaced, 78, "no longer valid; run `raftctl members token node2`"),
        (token[:-9], 64, "copy it again"),
        (b"\xff" * 99_999, 64, "not a token"),
        (_changed(token, name=".."), 78, "name"),
        (_changed(token, address="tls+tcp://203.0.113.9:7001"), 64, "not this host"),
    ):
        assert said in two.raftd("join", text=text, status=status).stderr
    assert token not in two.raftd("join", token, status=64).output
    with socket.create_server(("127.0.0.1", int(two.place.partition(":")[2]))):
        assert two.place in two.raftd("join", text=token, status=75).stderr
    invitation = joining.read_token(token)
    (contact,) = invitation.contacts
    request = joining.encode(joining.JoinRequest("node2", invitation.secret, b"no certificate", 9))
    answer = trio.run(anonymous.call, contact.address, contact.fingerprints, request)
    assert "cannot be used" in joining.decode(answer).reason

    ask = new_host._ask
    for owner, name, step in (
        (new_host, "_ask", lambda *args, **more: _interrupt(ask(*args, **more))),
        (LocalNode, "write_configuration", _interrupt),
    ):
        with monkeypatch.context() as patch:
            patch.setattr(owner, name, step)
            two.raftd("join", text=token, status=1)
    two.join(token)
    two.until(leader="node1")
    assert config.load(two.config).limits.history_days == 7
    assert (two.data / "keys").stat().st_mode & 0o077 == 0
    assert json.loads(two.raftd("join", "-o", "json", text=token).stdout)["name"] == "node2"

    tokens = site.init()
    assert list(tokens) == ["node3"]
    site.host("node3").raftd("join", text=tokens["node3"])
    said = three.raftd("join", text=tokens["node3"], status=78).stderr
    assert re.search(r"joined at \d{4}.* UTC from 127.0.0.1 with another key.*members remove", said)


def test_init_changes_nothing_on_the_wrong_host_or_over_another_cluster(site):
    one = site.three[0]
    said = one.raftd("init", "--tokens", "node1=203.0.113.9", site.members[1], status=64).stderr
    assert "on the first host in the list" in said
    one.raftd("init", "--tokens", "--trust-network", *site.members, status=64)
    one.config.write_text(one.config.read_text() + '[members]\nnode1 = ""\n')
    assert "--force" in one.raftd("init", "--tokens", *site.members, status=64).stderr
    assert not one.data.exists()


def test_a_member_can_rejoin_after_a_key_renewal_its_removal_and_a_lost_key(site):
    one, two, three = site.three
    site.form(one, site.init())
    one.ctl("kv", "put", "a", "1")
    _renew(site.three, "renew")
    three.until(failures_tolerated=1)
    said = one.ctl("members", "add", "node4", "tls+tcp://127.0.0.1:1", status=6).stderr
    assert "with a token" in said

    assert "revoke" not in three.ctl("members", "remove", "node3").stdout
    three.until(removed=True)
    token = two.ctl("members", "add", "node3", three.place).stdout
    assert f"mv {three.data} " in three.raftd("join", text=token, status=64).stderr
    three.kill()
    for lose in (lambda file: file.write_text("damaged"), Path.unlink):
        lose(three.data / "keys")
        for command in ("inspect", "repair"):
            said = three.raftd(command, three.data, status=65).output
            assert "has no key" in said
            assert "can start" not in said
    three.start()
    assert wait_until(lambda: three.returncode, "it ends") == 78
    assert "remove node3 and add it again" in three.log_file.read_text()
    shutil.rmtree(three.data)
    three.join(token)
    three.until(voters=3, failures_tolerated=1)
    one.kill()
    assert three.ctl("kv", "get", "a").stdout.strip() == "1"


def test_a_learner_that_knows_no_member_gets_their_certificates(site):
    one, two, three = site.three
    one.raftd("init", "--tokens", site.members[0])
    one.start()
    one.until(writable=True)
    two.join(one.ctl("members", "add", "--learner", "node2", two.place).stdout)
    two.until(writable=True)
    two.kill()
    done = one.ctl("-o", "json", "members", "replace", "node1", "node3", three.place)
    three.join(json.loads(done.stdout)["token"])
    three.until(leader="node3", joint=False)
    one.kill()
    key = two.keyring.key
    two.join(three.ctl("members", "token", "node2").stdout)
    two.until(leader="node3", writable=True)
    assert two.keyring.key == key


def test_an_older_cluster_gets_own_keys_and_is_restored_and_recovered(site, tmp_path):
    one, two, three = site.three
    make(tmp_path / "tls", "node1", "node2", "node3")
    (tmp_path / "tls" / "ca.key").unlink()
    members = "".join(f'{each.name} = "tls+tcp://{each.place}"\n' for each in site.three)
    for each in site.three:
        shutil.copytree(tmp_path / "tls", each.directory / "tls")
        each.config.write_text(f"{each.config.read_text()}[members]\n{members}")
        each.start()
    two.until(failures_tolerated=1)
    two.ctl("kv", "put", "a", "1")
    assert "own-keys" in one.ctl("members", "add", "node4", "127.0.0.1", status=2).stderr
    wait_until(lambda: "feature" in two.ctl("log", "tail").stdout, "the level is raised")
    _renew(site.three, "own-keys")
    three.kill()
    shutil.rmtree(three.directory / "tls")
    three.start()
    three.until(failures_tolerated=1)
    one.ctl("snapshot", "save", tmp_path / "backup")
    assert b"PRIVATE KEY" not in (tmp_path / "backup").read_bytes()

    def recover():
        (three.data / "keys").unlink()
        plan = three.raftd("recover", three.data, status=64)
        assert "will be printed for node1, node2" in plan.stdout
        return three.raftd("recover", three.data, "--yes", plan.stderr.split()[-1])

    for first, begin in (
        (two, lambda: two.raftd("restore", "--tokens", tmp_path / "backup")),
        (three, recover),
    ):
        site.stop()
        old = {each.keyring.certificate for each in site.three}
        for each in site.three:
            if each is not three or begin is not recover:
                shutil.rmtree(each.data)
        site.form(first, _tokens(begin()))
        assert one.ctl("kv", "get", "a").stdout.strip() == "1"
        assert not any(
            old & set(k.certificates) for k in first.keyring.roster.members.keys.values()
        )


def test_a_single_node_without_a_port_grows(site):
    one, two, _ = site.three
    paths, url = one.config.read_text(), f"tls+tcp://{one.place}"
    one.config.write_text(f'{paths}[members]\nnode1 = ""\n')
    one.start()
    one.until(writable=True)
    wait_until(lambda: "feature" in one.ctl("log", "tail").stdout, "the level is raised")
    assert "tls+tcp://" in one.ctl("members", "own-keys", status=6).stderr
    one.ctl("members", "set-address", "node1", url)
    _renew([one, one], "own-keys")
    one.stop()
    one.config.write_text(f'own_keys = true\n{paths}[members]\nnode1 = "{url}"\n')
    one.start()
    one.until(writable=True)
    two.join(one.ctl("members", "add", "node2", two.place).stdout)
    two.until(voters=2, writable=True)
