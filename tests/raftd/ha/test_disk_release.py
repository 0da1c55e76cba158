"""A demotion takes the disk from its users step by step, and `abandon` from all at once."""

import pytest

from raftd.ha.base.failure import Failure, refuse
from raftd.ha.base.mount_table import Mount
from raftd.ha.disk import release
from raftd.workloads import disk_rules as rules
from tests.raftd.ha.disk_host import FROZEN, IN_SYNC, host

__all__ = ["host"]


@pytest.fixture
def steps(host, monkeypatch):
    for name in ("finish", "evict", "silence"):
        monkeypatch.setattr(release.nfs, name, lambda *_, name=name: host.commands.append(name))
    monkeypatch.setattr(release.namespaces, "evict", lambda *_: host.commands.append("namespaces"))
    return lambda: [command.split()[-1] for command in host.commands]


def test_a_busy_disk_loses_its_users_and_then_its_mounts_from_the_inside_out(
    host, steps, monkeypatch
):
    host.arrange(IN_SYNC._replace(primary=True))
    disk = Mount("1", "147:100", "/", "/srv", True, "ext4", "/dev/drbd100")
    other = disk._replace(device="8:0", directory="/")
    tables = [[other, disk, disk._replace(directory="/srv/inner")], [other]]
    setup = release.Drbd.setup
    monkeypatch.setattr(release, "read_mounts", lambda: tables.pop(0))
    monkeypatch.setattr(
        release.Drbd, "setup", lambda *words: refuse("") if tables else setup(*words)
    )
    release.demote(host.copy, host.clock)
    first_attempt = ["kill", "evict", "/srv/inner", "/srv"]
    assert steps() == [*first_attempt, "kill", "evict", "namespaces", "100", "finish"]
    assert host.now > 1000


@pytest.mark.parametrize(("is_frozen", "reason"), [(False, "busy"), (True, "frozen")])
def test_a_demotion_that_cannot_succeed_fails(host, steps, monkeypatch, is_frozen, reason):
    host.arrange(FROZEN._replace(frozen=is_frozen))
    monkeypatch.setattr(release, "read_mounts", list)
    monkeypatch.setattr(release.Drbd, "setup", lambda *_: refuse("busy"))
    with pytest.raises(Failure, match=reason):
        release.demote(host.copy, host.clock)
    assert ("kill" in steps()) != is_frozen


@pytest.mark.parametrize("disk", [rules.UP_TO_DATE, rules.OUTDATED])
def test_only_a_good_disk_is_marked_as_abandoned_and_before_it_is_detached(
    host, steps, monkeypatch, disk
):
    host.arrange(FROZEN._replace(link=rules.STANDALONE, disk=disk))

    def setup(_drbd, command, *_):
        host.commands.append(command)
        assert host.copy.is_marked("abandoned") == (disk == rules.UP_TO_DATE)

    monkeypatch.setattr(release.Drbd, "setup", setup)
    release.abandon(host.copy, lambda: host.commands.append("set"))
    assert steps() == ["set", "kill", "silence", "detach", "resume-io"]
