"""`raftd recover` and `raftd restore` give the first member of the new cluster a new key."""

from __future__ import annotations

import shutil
from contextlib import closing

import pytest

from raftd.node.keys import tokens
from raftd.node.keys.keyring import Keyring, KeyStore
from raftd.storage.directory import node_in
from raftd.storage.files import REAL_FILES
from tests.raftd.offline.node import (
    LAST,
    MEMBERS,
    cluster_id,
    configuration,
    plan_hash,
    raftd,
    reopen,
)
from tests.raftd.offline.restoring import recover, restore, save
from tests.raftd.storage.node import configuration_entry
from tests.support.syncs import Syncs


@pytest.fixture(scope="module")
def old_key(tmp_path_factory):
    return KeyStore(tmp_path_factory.getbasetemp()).new_key("n1")


def use_own_keys(directory, key, voter, addresses):
    """Append a configuration in which n3 is a learner. Return the voter's keyring."""
    members, keyring, _ = tokens.found(voter, key, addresses, 1, ["n3"])
    with closing(reopen(directory)) as disk:
        disk.save(None, [configuration_entry(LAST + 1, 1, members)])
    return keyring


def founding_members(directory):
    """Return the members of the new cluster, after checking that they know the key of n1."""
    members = node_in(REAL_FILES, directory).initial
    key = KeyStore(directory).load().key
    assert key is not None
    assert members.own_keys["n1"].certificates == (key.certificate,)
    assert (members.voters, members.learners) == (("n1",), ("n2", "n3"))
    return members


def test_a_recovered_node_has_a_new_key_and_invites_the_other_members(directory, old_key):
    KeyStore(directory).save(use_own_keys(directory, old_key, "n1", MEMBERS))
    printed = recover(directory)
    assert printed.count("paste this token") == 2
    assert list(founding_members(directory).promotions) == ["n2"]
    assert KeyStore(directory).load().key != old_key
    assert KeyStore(next(directory.glob("before-recover-*"))).load().key == old_key


def test_an_interrupted_recovery_of_a_node_without_its_key_keeps_the_new_key(
    directory, old_key, tmp_path, monkeypatch
):
    use_own_keys(directory, old_key, "n1", MEMBERS)
    crashed = tmp_path / "crashed"

    def crash_before_the_last_step(call, path):
        if (call, path) == ("rename", directory / "recovered" / "node-id"):
            shutil.copytree(directory, crashed)

    Syncs(monkeypatch, directory).before_change = crash_before_the_last_step
    recover(directory)
    assert raftd("recover", crashed).exit_code == 0
    assert founding_members(crashed) == founding_members(directory)
    assert KeyStore(next(crashed.glob("before-recover-*"))).load() == Keyring()


def test_a_removed_node_cannot_be_recovered(directory, old_key):
    use_own_keys(directory, old_key, "n2", {"n2": MEMBERS["n2"]})
    before = node_in(REAL_FILES, directory)
    refused = raftd("recover", directory, "--yes", plan_hash(raftd("recover", directory).stderr))
    assert refused.exit_code == 65
    assert "not a member of the cluster" in refused.stderr
    assert node_in(REAL_FILES, directory) == before


def test_a_restore_with_tokens_creates_one_voter_and_never_replaces_its_key(tmp_path):
    file = save(tmp_path, MEMBERS)
    config = configuration(tmp_path, "n1")
    data = tmp_path / "new" / "n1"
    restored = restore(file, "--config", config, "--tokens")
    assert restored.exit_code == 0, restored.output
    assert restored.stdout.count("paste this token") == 2
    assert cluster_id(data) in restored.stdout
    assert "own_keys = true" in config.read_text()
    members = founding_members(data)

    refused = restore(file, "--config", config)
    assert refused.exit_code == 65
    assert "A restore loses all writes since the backup" in refused.stderr
    assert founding_members(data) == members
