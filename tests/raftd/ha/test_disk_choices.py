"""What `use`, `discard` and `remove` check and change, and in which order."""

from pathlib import Path

import pytest

from raftd.ha.base.failure import Failure, refuse
from raftd.ha.disk import choosing, directory, users
from raftd.ha.disk import copy as copies
from raftd.ha.disk.drbd import Drbd
from raftd.ha.disk.store import Store
from raftd.ha.local.files import Files
from raftd.workloads import disk_rules as rules
from raftd.workloads import disks, keys
from raftd.workloads.disk_rules import View
from tests.raftd.ha.disk_host import ALONE, BOTH, CLUSTER, IN_SYNC, KEY, ME, PEER, RECORD, host

__all__ = ["host"]

REPORT = "raftd/replicas/shop/node1"
EMPTY = ALONE._replace(disk=rules.INCONSISTENT)
COMMANDS = {
    "use": lambda store, host, confirm: choosing.use(store, host.copy, confirm),
    "discard": lambda store, host, confirm: choosing.discard(store, host.copy, confirm),
    "remove": lambda store, _, confirm: choosing.remove(store, confirm),
}


@pytest.fixture
def store(host):
    return Store.of(host.copy, host.clock)


def agree(_loss):
    pass


def test_the_record_and_the_entries_are_not_read_from_a_lagging_node(host, store):
    host.arrange(IN_SYNC)
    host.store.fall_behind()
    host.put(KEY, disks.encode(RECORD._replace(current=PEER)))
    host.put(f"{keys.disks_of('app.service')}shop", "")
    assert not store.decide(host.copy, rules.before_promotion)[0]
    assert users.entry(store, "app.service")[1] is not None
    assert choosing.survey(store.connection)[0]["shop"].record.current == PEER


def test_the_id_of_the_cluster_is_read_again_after_a_failure(host, store):
    host.arrange(IN_SYNC)
    store.cluster = "before the restore"
    host.has_quorum = False
    with pytest.raises(Failure):
        store.read()
    host.has_quorum = True
    assert (store.read(), store.cluster) == (RECORD, CLUSTER)
    host.put(KEY, None)
    assert store.read() is None
    assert store.write_current(store.read_for(host.copy), "node1").current == host.current == ME


@pytest.mark.parametrize(
    ("command", "state", "outcome"),
    [
        ("use", (ALONE, BOTH), "already current"),
        ("use", (EMPTY, PEER), "no usable data"),
        ("use", (IN_SYNC, PEER), "has the current copy"),
        ("use", (ALONE, None, ALONE._replace(primary=True)), "a newer copy"),
        ("use", (ALONE, None, ALONE), "It is unknown whether"),
        ("use", (ALONE, PEER, EMPTY), "recorded as stale"),
        ("use", (ALONE._replace(disk=rules.CONSISTENT), BOTH), "It is unknown whether"),
        ("discard", (ALONE, BOTH, ALONE), "current or in use"),
        ("discard", (ALONE._replace(primary=True), PEER, ALONE), "current or in use"),
        ("discard", (ALONE._replace(disk=rules.DISKLESS), PEER, ALONE), "is not attached"),
        ("discard", (ALONE, PEER), "the only good copy"),
        ("discard", (IN_SYNC, PEER, IN_SYNC), "has not diverged"),
        ("discard", (ALONE, PEER, ALONE), "will be lost"),
        ("remove", (IN_SYNC._replace(primary=True), BOTH, IN_SYNC), "is in use"),
        ("remove", (ALONE, None), "the only current copy"),
        ("remove", (ALONE, PEER), "will no longer have"),
        ("remove", (EMPTY, ME), "will no longer have"),
    ],
)
def test_nothing_changes_before_the_checks_and_the_confirmation(
    host, store, command, state, outcome
):
    host.arrange(*state)
    revision = host.store.revision
    try:
        message = COMMANDS[command](store, host, refuse)
    except Failure as failure:
        message = str(failure)
    assert outcome in message
    assert (host.store.revision, host.commands) == (revision, [])


def test_use_lists_the_copy_before_it_forces_drbd(host, store):
    host.arrange(ALONE, PEER)
    host.before_call = lambda method: method == "Txn" and host.commands.append("write")
    choosing.use(store, host.copy, agree)
    assert host.commands == ["write", "drbdsetup primary 100 --force", "drbdsetup secondary 100"]
    assert host.current == ME

    host.arrange(ALONE._replace(primary=True), PEER)
    choosing.use(store, host.copy, agree)
    assert host.commands == ["write"]


@pytest.mark.parametrize("link", [rules.STANDALONE, rules.CONNECTING])
def test_discard_connects_anew_and_waits_for_the_peer(host, store, link):
    host.arrange(ALONE._replace(link=link), PEER, ALONE)

    def connect(_loss):
        start = host.start

        def begin_to_connect(words, **options):
            host.show(ALONE)
            return start(words, **options)

        patch.setattr("subprocess.Popen", begin_to_connect)
        host.clock.sleep = lambda _: host.show(IN_SYNC)

    with pytest.MonkeyPatch.context() as patch:
        assert "discarded the changes" in choosing.discard(store, host.copy, connect)
    verbs = [command.split()[1] for command in host.commands]
    assert verbs == ["disconnect"] * (link == rules.CONNECTING) + ["connect"]


@pytest.mark.parametrize(
    ("state", "current"),
    [((IN_SYNC, BOTH, IN_SYNC), PEER), ((ALONE, PEER), PEER), ((EMPTY, ME), ())],
)
def test_remove_stops_the_daemon_and_unlists_the_copy_before_it_erases_it(
    host, store, state, current
):
    host.arrange(*state)
    files = [Drbd(host.copy).file, f"{directory.UNITS}/{host.copy.mount}"]
    for path in files:
        copies.write_file(path, "")
    host.copy.mark("diverged")
    host.before_call = lambda method: method == "Txn" and host.commands.append("write")
    choosing.remove(store, agree)
    steps = ["disable", "write", "down", "read-dev-uuid", "wipe-md", "daemon-reload"]
    assert all(step in command for step, command in zip(steps, host.commands, strict=True))
    record = disks.decode_record(host.store.get(KEY))
    assert (record.copies, record.current, host.store.get(REPORT)) == (PEER, current, None)
    assert not any(Path(path).exists() for path in files)
    assert (copies.find("shop"), host.copy.is_marked("diverged")) == (None, False)


def test_remove_keeps_the_metadata_of_another_disk_and_deletes_the_record_of_the_last_copy(
    host, store
):
    host.arrange(ALONE)
    host.put(KEY, disks.encode(RECORD._replace(hosts=("node1", "gone"), copies=("node1", "gone"))))
    host.outputs["read-dev-uuid"] = "another"
    choosing.remove(store, agree)
    assert (host.ran("wipe-md"), host.store.get(KEY)) == (False, None)


def test_remove_changes_nothing_while_a_set_needs_the_disk(host, store, monkeypatch):
    host.arrange(IN_SYNC, BOTH, IN_SYNC)
    sets = {host.copy.mount: ["shop.service"]}
    monkeypatch.setattr(Files, "sets_with", lambda _, unit: sets[unit])
    with pytest.raises(Failure, match="would start without its data"):
        choosing.remove(store, agree)
    assert (host.current, host.commands) == (BOTH, [])


def test_remove_keeps_the_report_of_a_node_with_a_longer_name(host, store):
    host.arrange(IN_SYNC, BOTH, IN_SYNC)
    report = host.store.get(REPORT)
    host.put(f"{REPORT}0", report)
    choosing.remove(store, agree)
    assert host.store.values(REPORT) == {f"{REPORT}0": report}


def test_a_reinstalled_host_can_remove_its_lost_copy_from_the_record_once(host, store):
    host.arrange(View(), BOTH, ALONE)
    Path(host.copy.saved("json")).unlink()
    assert choosing.remove(store, agree) == "removed shop from node1"
    assert (host.current, host.commands) == (PEER, [])
    for _ in range(2):
        with pytest.raises(Failure, match="has no copy"):
            choosing.remove(store, agree)
        host.put(KEY, None)
