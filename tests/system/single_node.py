"""A single node with data under a fake systemd, for the tests of `raftd init --tokens`."""

from __future__ import annotations

import pytest

from raftd.config import config
from raftd.ha.base import programs
from raftd.setup.local_node import NodeUnit
from tests.support.paths import REPOSITORY

ALONE = '[members]\nnode1 = ""\n'


class Systemd:
    """Runs raftd@node1 on the host that `single` created last."""

    def __init__(self, hosts, monkeypatch):
        self.site = hosts
        self.is_broken = False
        monkeypatch.setattr(NodeUnit, "exists", lambda unit: unit._file == self.host.config)
        monkeypatch.setattr(programs, "run", lambda _, *words, **options: self._run(*words))

    def single(self, source=REPOSITORY):
        """Return a running single node that has a stored key and a setting of its own."""
        self.host = host = self.site.three[0] = self.site.host("node1")
        self.site.members[0] = f"node1={host.place}"
        self.is_enabled = False
        host.config.write_text(f"priority = 7\n{host.config.read_text()}{ALONE}")
        host.environment["PYTHONPATH"] = str(source)
        self.start()
        with host.client() as client:
            client.put("greeting", "hello")
        host.environment.clear()  # the next start uses the current code
        return host

    def start(self):
        if not self.host.running:
            self.host.start()
            self.host.until(writable=True)

    def _run(self, command, *options):
        shown = ""
        if self.is_broken:
            raise programs.ProgramFailed("Failed to connect to bus", 1)
        if command == "show":
            shown = f"ActiveState={'active' if self.host.running else 'inactive'}"
            if "--property=UnitFileState" in options:
                shown = f"UnitFileState={'enabled' if self.is_enabled else 'disabled'}"
        else:
            if command == "restart" and self.host.running:
                self.host.stop()
            self.is_enabled |= command == "enable"
            self.start()
        return shown


@pytest.fixture
def systemd(site, monkeypatch):
    for variable in ("STATE_DIRECTORY", "RUNTIME_DIRECTORY"):  # for a node without these settings
        monkeypatch.setenv(variable, str(site.three[0].directory))
    return Systemd(site, monkeypatch)


def finish(systemd):
    """Run `raftd init --tokens`, check that node1 has kept everything, and return a joined host."""
    tokens = systemd.site.init()
    assert list(tokens) == [each.partition("=")[0] for each in systemd.site.members[1:]]
    settings = config.load(systemd.host.config)
    assert (settings.priority, settings.own_keys, systemd.is_enabled) == (7, True, True)
    assert systemd.host.ctl("kv", "get", "greeting").stdout.strip() == "hello"
    second = systemd.site.host("node2")
    second.raftd("join", text=tokens["node2"])
    return second
