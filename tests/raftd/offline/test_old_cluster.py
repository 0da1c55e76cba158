"""`raftd recover` and `raftd restore` refuse while a majority of the old voters responds."""

from __future__ import annotations

import json
from contextlib import closing
from types import SimpleNamespace

import pytest

from raftd.offline import old_cluster
from raftd.state_machine.kv import queries
from raftd.state_machine.sqlite import SqliteState
from raftd.wire import codec
from raftd.workloads.keys import OLD_VOTERS
from tests.raftd.offline.node import (
    MEMBERS,
    add_lease,
    cluster_id,
    configuration,
    plan_hash,
    raftd,
    reopen,
    value,
)
from tests.raftd.offline.restoring import next_command, recover, restore, save

REFUSAL = f"still responds (n2 at {MEMBERS['n2']}, n3 at {MEMBERS['n3']})"


def recorded(directory):
    return json.loads(value(directory, OLD_VOTERS.encode()))["addresses"]


def test_recover_refuses_even_a_confirmed_plan(directory, running_nodes):
    plan = plan_hash(raftd("recover", directory).stderr)
    before = cluster_id(directory)
    running_nodes.update(("n2", "n3"))
    refused = raftd("recover", directory, "--yes", plan)
    assert (refused.exit_code, cluster_id(directory)) == (64, before)
    assert REFUSAL in refused.stderr


def test_recover_accepts_a_minority_and_records_the_other_voters(directory, running_nodes):
    running_nodes.add("n2")
    recover(directory)
    assert recorded(directory) == MEMBERS | {"n1": ""}


def test_the_old_voters_get_their_own_revision_before_the_ends_of_the_leases(directory, tmp_path):
    add_lease(directory, b"first")
    add_lease(directory, b"second")
    recover(directory)
    with closing(reopen(directory)) as disk, closing(SqliteState(tmp_path / "copy")) as state:
        state.restore(disk.snapshot_file)
        history = state.read(queries.encode(queries.History(b"", prefix=True)))
    events = sorted(queries.decode_answer(history).events, key=lambda event: event.revision)[-3:]
    assert [event.key for event in events] == [OLD_VOTERS.encode(), b"first", b"second"]
    assert len({event.revision for event in events}) == 3


def test_a_second_recovery_keeps_the_voters_of_the_first(directory):
    recover(directory)
    recover(directory)
    assert recorded(directory) == MEMBERS | {"n1": ""}


def test_a_forced_recovery_still_records_the_voters(directory, running_nodes):
    running_nodes.update(("n2", "n3"))
    command = raftd("recover", directory, "--force").stderr.partition("run: raftd ")[2]
    assert raftd(*command.split()).exit_code == 0
    assert recorded(directory) == MEMBERS | {"n1": ""}


def test_a_backup_can_be_saved_beside_the_old_cluster(directory, running_nodes, tmp_path):
    running_nodes.update(("n2", "n3"))
    assert raftd("recover", directory, "--to", tmp_path / "backup").exit_code == 0


def test_restore_refuses_before_it_changes_the_configuration(tmp_path, running_nodes):
    running_nodes.update(("n2", "n3"))
    config = configuration(tmp_path, "n1")
    text = config.read_text()
    members = f"n1={MEMBERS['n1']}"
    refused = restore(save(tmp_path, MEMBERS), "--config", config, "--members", members)
    assert (refused.exit_code, config.read_text()) == (64, text)
    assert REFUSAL in refused.stderr
    assert not (tmp_path / "new").exists()


def test_restore_with_tokens_refuses_too(tmp_path, running_nodes):
    running_nodes.update(("n2", "n3"))
    config = configuration(tmp_path, "n1")
    refused = restore(save(tmp_path, MEMBERS), "--config", config, "--tokens")
    assert REFUSAL in refused.stderr
    assert not (tmp_path / "new").exists()


@pytest.mark.parametrize("running", [(), ("n2", "n3")], ids=["stopped", "forced"])
def test_each_restored_host_records_the_old_voters(tmp_path, running_nodes, running):
    running_nodes.update(running)
    options = ["--force"] if running else []
    first = restore(save(tmp_path, MEMBERS), "--config", configuration(tmp_path, "n2"), *options)
    assert ("--force" in next_command(first)) == bool(running)
    second = raftd(*next_command(first), "--force", "--config", configuration(tmp_path, "n1"))
    assert second.exit_code == 0
    assert recorded(tmp_path / "new/n1") == MEMBERS


@pytest.mark.parametrize("responders", ["new", "old", "unknown"])
def test_the_last_host_is_restored_if_the_responding_nodes_are_of_the_new_cluster(
    tmp_path, monkeypatch, running_nodes, responders
):
    members = ",".join(f"{name}={url}" for name, url in MEMBERS.items())
    first = restore(
        save(tmp_path, MEMBERS), "--config", configuration(tmp_path, "n2"), "--members", members
    )
    new_id = bytes.fromhex(cluster_id(tmp_path / "new/n2"))

    async def call_at(name, _url, data, _timeout_s):
        request = codec.decode(data)
        assert request.message.is_passed_on, "the request must have no effect"
        if responders == "unknown":
            return b"not a message"
        sender_id = new_id if responders == "new" else bytes(16)
        return codec.encode(codec.Envelope(sender_id, name, bytes(16), 0, "n1", request.message))

    transport = SimpleNamespace(call_at=call_at)
    monkeypatch.setattr(old_cluster, "Transport", lambda *_, **__: transport)
    monkeypatch.setattr(old_cluster.credentials, "load", lambda *_: None)
    running_nodes.update(("n2", "n3"))
    config = configuration(tmp_path, "n1")
    config.write_text(config.read_text().replace(MEMBERS["n3"], "tls+tcp://127.0.0.1:7999"))
    last = raftd(*next_command(first), "--config", config)
    assert last.exit_code == (0 if responders == "new" else 64), last.output
    assert (REFUSAL in last.stderr) == (responders != "new")
