"""`Site`: hosts on the loopback, each a directory, on which `raftd init` and `raftd join` run."""

from __future__ import annotations

import json
import subprocess
import sys
import tempfile
from contextlib import contextmanager
from pathlib import Path

import pytest
from click.testing import CliRunner

from raftd.cli import cli
from raftd.config import places
from raftd.node.keys.keyring import KeyStore
from tests.support.daemons.cluster import free_port
from tests.support.daemons.node import Node
from tests.support.waiting import wait_until


@contextmanager
def renewal(nodes):
    """The block begins a renewal of keys. At its end, wait until no node trusts an old key."""
    stores = [KeyStore(node.data) for node in nodes]
    old = {store.load().certificate for store in stores}
    yield

    def is_done(store):
        roster = store.load().roster
        return roster and not any(old & set(k.certificates) for k in roster.members.keys.values())

    wait_until(lambda: all(map(is_done, stores)), "all have new keys")


class Host(Node):
    """Its configuration begins with only the paths. The commands write the rest."""

    def __init__(self, directory, name, monkeypatch):
        super().__init__(directory, {"name": name, "limits": {"segment_bytes": 2 << 20}})
        self._monkeypatch = monkeypatch
        self.place = f"127.0.0.1:{free_port()}"
        self.config = directory / f"{name}.toml"
        super().write_config()

    def write_config(self):
        pass

    @property
    def keyring(self):
        return KeyStore(self.data).load()

    def raftd(self, *words, text="", status=0):
        self._monkeypatch.setattr(places, "configuration_directory", lambda: self.directory)
        done = CliRunner().invoke(cli, list(map(str, words)), input=text, catch_exceptions=False)
        assert done.exit_code == status, done.output
        return done

    def ctl(self, *words, status=0):
        command = [sys.executable, "-m", "raftctl", "--socket", self.socket, "--timeout", "30"]
        done = subprocess.run([*command, *words], capture_output=True, text=True, check=False)
        assert done.returncode == status, done.stdout + done.stderr
        return done

    def join(self, token):
        self.raftd("join", text=token)
        self.start()

    def until(self, **wanted):
        def is_so():
            assert self.running, self.log_file.read_text()
            return wanted.items() <= (self.status() or {}).items()

        wait_until(is_so, f"{self.name} says {wanted}")


class Site:
    def __init__(self, directory, monkeypatch):
        self._directory = directory
        self._monkeypatch = monkeypatch
        self.hosts = []
        self.three = [self.host(name) for name in ("node1", "node2", "node3")]
        self.members = [f"{each.name}={each.place}" for each in self.three]

    def host(self, name):
        self.hosts.append(Host(self._directory / str(len(self.hosts)), name, self._monkeypatch))
        return self.hosts[-1]

    def init(self):
        done = self.three[0].raftd("init", "--tokens", "-o", "json", *self.members)
        return json.loads(done.stdout)["tokens"]

    def form(self, first, tokens):
        first.start()
        first.until(writable=True)
        for each in self.three:
            if each is not first:
                each.join(tokens[each.name])
        for each in self.three:
            each.until(voters=3, failures_tolerated=1, joint=False)

    def stop(self):
        for each in self.hosts:
            each.kill()


@pytest.fixture
def site(monkeypatch):
    """Three hosts that are not yet set up. The test fails if a node logs a traceback."""
    with tempfile.TemporaryDirectory() as directory:  # short enough for sockets
        site = Site(Path(directory), monkeypatch)
        yield site
        site.stop()
        for host in site.hosts:
            log = host.log_file.read_text() if host.log_file.exists() else ""
            assert "Traceback" not in log, log
