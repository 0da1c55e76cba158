"""The commands of `raftctl disks`. tests/hosts/disks runs them with real DRBD."""

import json
import random

import pytest

from raftd.ha.base.failure import Failure
from raftd.ha.disk import choosing, devices, directory
from raftd.ha.disk.store import Store
from raftd.workloads import disk_rules as rules
from raftd.workloads import disks
from tests.raftd.ha.disk_host import (
    ALONE,
    BOTH,
    CLUSTER,
    IN_SYNC,
    ME,
    PEER,
    RECORD,
    host,
    random_view,
)

__all__ = ["host"]


def test_the_list_shows_the_progress_of_a_resync(raftctl, host):
    source = IN_SYNC._replace(primary=True, peer_disk=rules.INCONSISTENT)
    host.arrange(source, ME, IN_SYNC._replace(disk=rules.INCONSISTENT))
    assert "node2  secondary  syncing 41 %" in raftctl("disks").text
    one, other = json.loads(raftctl("disks", "-o", "json").text)["copies"]
    assert (one["state"], one["role"], one["stale_since_ms"]) == ("current", "primary", None)
    assert (other["resync_percent"], other["stale_since_ms"]) == (41, RECORD.since_ms)


@pytest.mark.parametrize("words", ["use shop", "discard shop", "remove shop", "add shop /x /srv/y"])
def test_a_command_changes_nothing_without_a_quorum_or_root(raftctl, host, words):
    host.arrange(ALONE)
    host.has_quorum = False
    assert raftctl("disks", *words.split()).code == 4
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("os.geteuid", lambda: 1000)
        assert raftctl("disks", *words.split()).code == 7
    assert not host.commands


@pytest.mark.parametrize(
    "text", ["", "all", "a b", "a\n", '/a"', "../a", "/%n", "/$a", "/ä", "/\\"]
)
def test_text_that_would_need_quoting_is_rejected(raftctl, host, text):
    for words in (text, "/x", "/srv/y"), ("a", text, "/srv/y"), ("a", "/x", text):
        assert raftctl("disks", "add", *words, "--peer", "node2").code == 2
    assert not host.commands


@pytest.mark.long
def test_no_command_destroys_a_good_copy_or_acts_unconfirmed(raftctl, host):
    choose, done = random.Random(1), set()
    for _ in range(500):
        view, peer = random_view(choose), choose.choice([None, random_view(choose), ALONE])
        current, yes = choose.choice([None, (), ME, PEER, PEER, BOTH]), choose.random() < 0.8
        if view.is_connected and choose.random() < 0.3:
            view = view._replace(disk=rules.INCONSISTENT, peer_disk=rules.INCONSISTENT)
        host.arrange(view, current, peer)
        command, before = (
            choose.choice(["use", "use --mkfs", "discard", "remove"]),
            host.store.revision,
        )
        assert raftctl("disks", *command.split(), "shop", *["--yes"] * yes).code in {0, 6}
        if not host.commands and host.store.revision == before:
            continue
        done.add(command)
        is_listed = "node1" in (current or ())
        is_confirmed = "node2" in current if current is not None else peer and peer.is_connected
        is_peer_current = (
            peer and peer.is_good and is_confirmed and not (peer.primary and not current)
        )
        assert yes or command == "use --mkfs"
        if command == "use --mkfs":
            assert (view.disk, view.peer_disk) == (rules.INCONSISTENT,) * 2
        elif command == "use":
            assert view.has_data
            assert not is_peer_current
        elif command == "discard":
            assert is_peer_current
            assert not is_listed
        else:
            assert not view.primary
            assert is_peer_current or not (is_listed and view.has_data)
    assert len(done) == 4


def test_use_refuses_if_the_peer_returns_during_the_confirmation(host):
    host.arrange(ALONE, PEER)

    def confirm(loss):
        assert "recorded as stale at 2023-11-" in loss
        host.put("raftd/replicas/shop/node2", disks.encode(disks.Report(ALONE)))

    with pytest.raises(Failure, match="node2 has the current copy"):
        choosing.use(Store.of(host.copy, host.clock), host.copy, confirm)
    assert (host.current, host.commands) == (PEER, [])


def test_a_blank_device_cannot_confirm_a_peer_that_may_be_stale(host):
    reports = {"node2": disks.Report(ALONE._replace(disk=rules.CONSISTENT))}
    with pytest.raises(Failure, match="may have the only current copy"):
        devices.check_blank_device(host.copy, disks.Disk(RECORD, reports, CLUSTER))


def test_the_original_files_are_moved_aside_once_and_overwrite_nothing(host, tmp_path):
    for name in ("data/old", "data.before-raftd/older"):
        (tmp_path / name).mkdir(parents=True)
    for _ in range(2):
        directory.clear(host.copy._replace(record=RECORD._replace(directory=f"{tmp_path}/data")))
        (tmp_path / "data/new").touch()
    found = {str(each.relative_to(tmp_path)) for each in tmp_path.glob("data*/*")}
    assert found == {"data/new", "data.before-raftd/older", "data.before-raftd1/old"}
