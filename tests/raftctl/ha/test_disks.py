"""`raftctl disks`, the handlers and the replica daemon. tests/hosts/disks runs them with real
DRBD."""

import json
import random
from types import SimpleNamespace

import pytest

from raftd.ha.base.failure import Failure, refuse
from raftd.ha.disk import choosing, devices, directory, users
from raftd.ha.disk import copy as copies
from raftd.ha.disk.main import main
from raftd.ha.disk.replica import Replica
from raftd.ha.disk.store import Store
from raftd.workloads import disk_rules as rules
from raftd.workloads import disks
from tests.raftd.ha.disk_host import (
    ALONE,
    BOTH,
    CLUSTER,
    FROZEN,
    IN_SYNC,
    KEY,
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
        command, before = choose.choice(["use", "use --mkfs", "discard", "remove"]), host.revision
        assert raftctl("disks", *command.split(), "shop", *["--yes"] * yes).code in {0, 6}
        if not host.commands and host.revision == before:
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


@pytest.mark.parametrize("current, status", [(BOTH, 4), (ME, 4), (PEER, 1), (None, 1)])
def test_the_handler_resumes_writes_only_after_it_has_written(host, current, status):
    host.arrange(FROZEN, current)
    before = host.revision
    assert main(["fence-peer", "shop"]) == status
    assert (host.revision > before and host.current == ME) == (status == 4)


@pytest.mark.parametrize("fault", ["quorum", "settings", "record", "other disk", "race", "disk"])
def test_the_handler_exits_with_1_after_any_fault(host, fault):
    host.arrange(FROZEN)
    host.has_quorum = fault != "quorum"
    if fault == "settings":
        copies.write_file(f"{copies.SAVED}/shop.json", "{")
    elif fault in {"record", "other disk"}:
        host.put(KEY, "[" if fault == "record" else disks.encode(RECORD._replace(id="1")))

    def interfere(method):
        if (fault, method) == ("race", "Txn"):
            host.put(KEY, disks.encode(RECORD._replace(current=PEER)))
        elif (fault, method) == ("disk", "Range"):  # DRBD must be examined after this read.
            host.show(FROZEN._replace(disk=rules.DISKLESS))

    host.before_call = interfere
    assert main(["fence-peer", "shop"]) == 1


@pytest.mark.parametrize("change", [{}, {"current": PEER}, {"cluster": "former"}])
def test_a_promotion_fails_if_the_record_has_changed_meanwhile(host, change):
    host.arrange(IN_SYNC)
    changed = disks.encode(RECORD._replace(**change))
    host.before_call = lambda _: host.ran("primary") and host.put(KEY, changed)
    assert main(["promote", "shop"]) == (1 if change else 0)


def test_the_replica_daemon_logs_an_outage_once_and_its_state_at_the_debug_level(host):
    host.arrange(IN_SYNC)
    lines, topics = [], {}
    system = SimpleNamespace(
        log=lines.append,
        debug=lambda line, topic="": topics.update({topic: line}),
        report_status=print,
    )
    replica = Replica(host.copy, Store.of(host.copy, host.clock), system)
    for host.has_quorum in (True, False, False, True, True):
        replica.step()
        host.sleep(100)
    assert lines == [
        "<4>cannot read or update the list of current copies: there is no quorum",
        "<5>calls to the node work again",
    ]
    assert str(IN_SYNC) in topics["state"]


def run_replica(host, seconds):
    system = SimpleNamespace(log=print, debug=print, report_status=print)
    replica = Replica(host.copy, Store.of(host.copy, host.clock), system)
    for _ in range(seconds):
        replica.step()
        host.sleep(1)


def test_a_freeze_without_a_quorum_lasts_until_the_disk_must_stop(host):
    host.arrange(FROZEN)
    host.has_quorum = False
    run_replica(host, 30)
    assert not host.ran("drbd")
    host.outputs["list-jobs"] = "41 raftd-disk@shop.service stop waiting"
    run_replica(host, 6)
    steps = [each.split()[:2][-1] for each in host.commands if "systemctl" not in each]
    assert steps == ["kill", "disconnect", "detach", "resume-io"]


@pytest.mark.parametrize("current", [BOTH, PEER])
def test_a_frozen_host_retries_its_handler_only_if_it_is_listed(host, current):
    host.arrange(FROZEN, current)
    run_replica(host, 15)
    assert host.commands.count("drbdadm connect shop") == (current == BOTH)
    assert host.ran("resume-io") == (current == PEER)


def test_a_host_whose_disk_has_failed_lists_its_peer_and_disconnects(host):
    host.arrange(IN_SYNC._replace(disk=rules.DISKLESS), ME)
    run_replica(host, 1)
    assert host.current == PEER
    assert host.ran("drbdsetup down")
    assert (host.top / "run/raftd-disk/shop.state").read_text().startswith("failed its copy")


def test_the_users_are_recorded_by_the_daemon_and_before_a_promotion(host, monkeypatch, capsys):
    host.arrange(IN_SYNC)
    monkeypatch.setattr(users, "record", lambda *_, **__: refuse("no entry"))
    assert (main(["promote", "shop"]), host.ran("primary")) == (1, False)
    run_replica(host, 1)
    assert "use the disk: no entry" in capsys.readouterr().out
