"""Sets that contain one address under different names, with real agents in virtual time."""

from __future__ import annotations

from raftd.ha.local import runner
from raftd.ha.systemd.unit_set import is_ip_lock, other_locks
from tests.raftd.ha.agent.elections import make_world

__all__ = ["make_world"]

NARROW, WIDE = (f"raftd-address@192.0.2.10-{length}.service" for length in (25, 16))


def as_in_an_earlier_release(members):
    return tuple(each for each in other_locks(members) if not is_ip_lock(each))


def test_an_address_with_two_prefix_lengths_is_on_one_host_and_the_other_waits(make_world):
    world = make_world("node1", "node2")
    for machine, name in zip(world.machines.values(), (NARROW, WIDE), strict=True):
        machine.elected = name
        machine.elect()
        world.run(2)
    assert world["node2"].said[-1] == (
        "waits for raftd-address@192.0.2.10,"
        f" which node1 has with another prefix length in {NARROW}"
    )
    world["node1"].stop_elect()
    world.run(2)
    assert world.running() == ["node2"]


def test_a_set_that_waits_for_an_address_does_not_displace_it_in_an_upgrade(
    make_world, monkeypatch
):
    world = make_world("node1", "node2")
    old, new = world.machines.values()
    old.needs_address = new.needs_address = True
    new.elected = "other.service"
    with monkeypatch.context() as patch:
        patch.setattr(runner, "other_locks", as_in_an_earlier_release)
        old.elect()
        world.run(2)
    new.elect()
    world.run(2)
    old.kill_elect()
    world.run(4)
    assert (world.running(), old.starts, new.starts) == (["node1"], 1, 0)


def test_an_upgrade_leaves_one_of_two_hosts_that_have_the_same_address(make_world, monkeypatch):
    world = make_world("node1", "node2")
    world.most = 2
    with monkeypatch.context() as patch:
        patch.setattr(runner, "other_locks", as_in_an_earlier_release)
        for machine, name in zip(world.machines.values(), (NARROW, WIDE), strict=True):
            machine.elected = name
            machine.elect()
        world.run(2)
    assert len(world.running()) == 2
    for machine in world.machines.values():
        machine.kill_elect()
        world.run(2)
    assert (world.running(), world["node1"].starts) == (["node1"], 1)
