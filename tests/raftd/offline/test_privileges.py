"""When the commands drop root's privileges. test_owner.py runs them as other users."""

from __future__ import annotations

import pytest

from raftd.offline import offline, replacing
from tests.raftd.offline.node import MEMBERS, configuration, raftd
from tests.raftd.offline.restoring import restore, save


def before_dropping(monkeypatch, observe):
    """Return a list that gets the result of `observe` whenever privileges would be dropped."""
    observed = []
    monkeypatch.setattr(offline, "become_owner_of", lambda _: observed.append(observe()))
    return observed


@pytest.mark.parametrize("options", [[], ["--stale"]])
def test_root_creates_the_backup_but_does_not_write_it(directory, tmp_path, monkeypatch, options):
    file = tmp_path / "backup"
    observed = before_dropping(monkeypatch, lambda: file.exists() and file.read_bytes())
    assert raftd("recover", directory, "--to", file, *options).exit_code == 0
    assert observed[0] == b""


def test_root_does_not_finish_an_interrupted_recovery(directory, monkeypatch):
    (directory / replacing.NEW).mkdir()
    (directory / "node-id").rename(directory / replacing.NEW / "node-id")
    observed = before_dropping(monkeypatch, (directory / "wal").exists)
    raftd("recover", directory)
    assert observed[0]


@pytest.mark.parametrize("options", [[], ["--tokens"]])
def test_root_writes_the_configuration_of_a_restore_but_not_the_data(
    tmp_path, monkeypatch, options
):
    config = configuration(tmp_path, "n1")
    observed = before_dropping(
        monkeypatch, lambda: ("n3" in config.read_text(), (tmp_path / "new").exists())
    )
    members = f"n1={MEMBERS['n1']},n2={MEMBERS['n2']}"
    restored = restore(save(tmp_path, MEMBERS), "--config", config, "--members", members, *options)
    assert restored.exit_code == 0, restored.output
    assert observed == [(False, False)]
