"""Each guard of `raftctl disks` refuses with its reason, before the command changes anything."""

import errno
import os
import re
import socket
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import MagicMock

import pytest

from raftd.ha.disk import adding, devices, directory, drbd
from raftd.ha.local.files import Files
from raftd.workloads import disk_rules as rules
from raftd.workloads import disks
from tests.raftd.ha.disk_host import ALONE, BOTH, IN_SYNC, KEY, PEER, RECORD, host

__all__ = ["host"]
ADD = "add shop {} /srv/shop --peer node2"
DISKLESS = ALONE._replace(disk=rules.DISKLESS)
BLANK = ALONE._replace(disk=rules.INCONSISTENT)
_CHANGES = re.compile(r"\b(create-md|wipe-md|write-dev-uuid|mke2fs|primary|connect|disable)\b")


@pytest.fixture
def device(host, daemon, monkeypatch):
    """A file that counts as a blank block device, on a host that has no disk yet."""
    file = host.top / "device"
    file.touch()
    os.truncate(file, 32 << 20)
    (host.top / "drbd").write_text("version: 8.4.11 (api:1/proto:86-101)\n")
    host.outputs["read-dev-uuid"] = ""
    monkeypatch.setattr(Path, "is_block_device", lambda path: path == file)
    monkeypatch.setattr(devices, "users_of", lambda _: [])
    monkeypatch.setattr(adding, "socket", SimpleNamespace(**vars(socket) | {"socket": MagicMock()}))
    return file


@pytest.fixture
def refusal(raftctl, host, device):
    def run(words=ADD):
        revision = host.store.revision
        result = raftctl("disks", *words.format(device).split())
        assert (result.code, host.store.revision) == (6, revision), result.err
        assert not any(map(_CHANGES.search, host.commands))
        return " ".join(result.err.split())

    return run


@pytest.mark.parametrize("found, is_created", [("", True), ("0" * 16, True), (RECORD.id, False)])
def test_add_creates_only_missing_or_unfinished_metadata(raftctl, host, device, found, is_created):
    host.outputs |= {"read-dev-uuid": found, "wipefs": found and "drbd"}
    assert raftctl("disks", *ADD.format(device).split()).code == 0
    assert host.ran("create-md") == is_created
    assert host.ran("enable --now raftd-replica@shop")


@pytest.mark.parametrize(
    "outputs, reason",
    [
        ({"wipefs": "gpt\next4"}, "contains data (ext4, gpt)"),
        ({"read-dev-uuid": "1234"}, "contains data (drbd)"),
        ({"read-dev-uuid": "0" * 16, "get-gi": "1234"}, "contains data (drbd)"),
        ({"show all": 'disk "DEVICE";'}, "belongs to another DRBD resource"),
        ({"show all": "resource shop {\n}"}, "raftd did not create"),
        ({"show all": "address ipv4 192.0.2.1:7788;"}, "uses port 7788"),
        ({"FragmentPath": "FragmentPath=/none/srv-shop.mount"}, "already defines a mount"),
    ],
)
def test_add_leaves_existing_data_and_resources_alone(refusal, host, device, outputs, reason):
    host.outputs |= {key: text.replace("DEVICE", str(device)) for key, text in outputs.items()}
    assert reason in refusal(f"{ADD} --port 7788")


def test_add_points_to_the_right_device_instead_of_erasing_the_wrong_one(refusal, host):
    host.arrange(DISKLESS)
    host.outputs |= {"wipefs": "ext4", "lsblk": f"/dev/y \n/dev/z {RECORD.id}"}
    assert "the metadata of shop is on /dev/z." in refusal()
    assert "wipefs" not in refusal()


def test_add_needs_a_large_and_unused_device(refusal, device, monkeypatch):
    os.truncate(device, 16 << 20)
    assert "is too small" in refusal()
    busy = MagicMock(side_effect=OSError(errno.EBUSY, "busy"))
    monkeypatch.setattr(devices, "os", SimpleNamespace(**vars(os) | {"open": busy}))
    assert "is mounted, in use or broken" in refusal()
    assert busy.call_args.args[1] & os.O_EXCL
    monkeypatch.setattr(devices, "users_of", lambda _: ["qemu"])
    assert "is in use by qemu" in refusal()


def test_add_needs_an_unused_directory(refusal, monkeypatch):
    assert "is needed by the system" in refusal(ADD.replace("/srv/shop", "/var/lib"))
    monkeypatch.setattr(directory, "users_of", lambda *_: ["postgres"])
    assert "is in use by postgres" in refusal()


def test_add_needs_usable_addresses_and_drbd_8(refusal, host):
    assert "two different addresses of one family" in refusal(f"{ADD} --address 2001:db8::1")
    adding.socket.socket.side_effect = OSError
    assert "does not have the address 10.0.0.1" in refusal()
    (host.top / "drbd").write_text("version: 9.2.12 (api:2/proto:118-122)\n")
    assert "has DRBD 9.2.12" in refusal()


@pytest.mark.parametrize(
    "key, change, reason",
    [
        (KEY, {"hosts": ("node2", "node3"), "current": (), "copies": ()}, "belongs to node2 and"),
        (KEY, {"directory": "/srv/other"}, "is mounted on /srv/other"),
        ("raftd/disks/outer", {"directory": "/srv"}, "the disk outer already uses /srv"),
    ],
)
def test_add_must_agree_with_the_records(refusal, host, key, change, reason):
    host.put(key, disks.encode(RECORD._replace(**change)))
    assert reason in refusal()


@pytest.mark.parametrize(
    "words, state, reason",
    [
        (ADD, (IN_SYNC,), "is attached to /dev/x"),
        (ADD, (DISKLESS._replace(primary=True),), "is in use on this host"),
        (f"{ADD} --peer node3", (ALONE, BOTH, ALONE), "node2 still has a copy"),
        (f"{ADD} --peer node3", (ALONE, PEER), "node2 may have newer data"),
        ("use shop --mkfs", (BLANK, ()), "cannot verify that the copy on node2 is blank"),
        ("use shop --yes", (ALONE, PEER, ALONE._replace(disk=rules.CONSISTENT)), "a newer copy"),
        ("discard shop --yes", (DISKLESS, PEER, ALONE), "is not attached"),
    ],
)
def test_a_command_is_refused_in_an_unsafe_state(refusal, host, words, state, reason):
    host.arrange(*state)
    assert reason in refusal(words)


def test_an_inconsistent_copy_that_has_had_data_is_not_formatted(refusal, host):
    host.arrange(BLANK._replace(link=rules.CONNECTED, peer_disk=rules.INCONSISTENT), ())
    host.outputs["get-gi"] = "1234"
    assert "already has data" in refusal("use shop --mkfs --yes")


def test_use_refuses_while_a_listed_peer_runs_without_a_report(refusal, host):
    host.arrange(ALONE, PEER)
    host.is_peer_running = True
    assert "node2 is running, and may have the current copy" in refusal("use shop --yes")


def test_remove_refuses_while_a_set_needs_the_disk(refusal, host, monkeypatch):
    host.arrange(IN_SYNC, BOTH, IN_SYNC)
    monkeypatch.setattr(Files, "sets_with", lambda *_: ["shop.service"])
    assert "would start without its data" in refusal("remove shop --yes")


def test_a_discard_that_cannot_connect_does_not_apply_to_a_later_connection(raftctl, host):
    host.arrange(ALONE, PEER, ALONE)
    assert raftctl("disks", "discard", "shop", "--yes").code == 6
    assert [each.split()[1] for each in host.commands[-2:]] == ["connect", "disconnect"]


@pytest.mark.parametrize("create", [Path.touch, Path.mkdir, lambda path: path.symlink_to("none")])
def test_only_another_users_lock_file_for_drbds_tools_is_replaced(host, monkeypatch, create):
    create(path := host.top / "drbd-147-100")
    before = path.lstat()
    for user in (before.st_uid, before.st_uid + 1):
        assert path.lstat().st_ino == before.st_ino
        monkeypatch.setattr(os, "geteuid", lambda user=user: user)
        drbd.Drbd(host.copy).disk_id()
    assert path.lstat().st_ino != before.st_ino
    assert path.lstat().st_mode == 0o100600
