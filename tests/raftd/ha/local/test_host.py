"""What the agent finds out on its host: stop jobs that wait for it, and missing programs."""

from __future__ import annotations

import os
import random
import subprocess

import pytest

from raftd.ha.local.files import Files
from raftd.ha.local.stop_order import deadlocked
from raftd.ha.systemd.processes import users_of
from raftd.ha.systemd.unit import Unit
from raftd.ha.systemd.unit_set import Graph

AGENT = "raftd-elect@app.service"


@pytest.mark.parametrize("seed", range(40))
def test_a_shutdown_ends_in_any_order_of_units_and_keeps_that_of_the_members(seed):
    """systemd stops a unit when all that come after it have stopped. The agent ends last."""
    chance = random.Random(seed)
    order = [*(f"{each}.service" for each in range(9)), AGENT]
    chance.shuffle(order)
    members = chance.sample(sorted(set(order) - {AGENT}), 4)
    before = {
        name: tuple(each for each in order[index + 1 :] if chance.random() < 0.3)
        for index, name in enumerate(order)
    }
    left, forced = set(order), set()

    def ask(names):
        return [Unit(before=before[n], state_with_job="active" * (n in left)) for n in names]

    while left & set(members):
        forced.update(deadlocked(Graph(ask, {}), members))
        free = [n for n in sorted(left - {AGENT}) if n in forced or left.isdisjoint(before[n])]
        assert free, "the shutdown hangs"
        left.remove(name := chance.choice(free))
        assert left.intersection(members).isdisjoint(before[name]) or name not in members


def test_no_unit_stops_out_of_turn_while_the_agent_stays():
    socket = Unit(before=("slow.service", AGENT), state_with_job="active")
    units = {"a.socket": socket, "slow.service": Unit(state_with_job="deactivating")}
    graph = Graph(lambda names: [units.get(each, Unit()) for each in names], {})
    assert deadlocked(graph, ["a.socket"]) == []


def test_a_program_on_a_mount_of_the_set_is_not_known_to_be_missing(tmp_path):
    files, mount = Files("app.service"), [f"{tmp_path}/data"]
    (tmp_path / "link").symlink_to("data/app")
    assert not any(files.is_missing(f"{tmp_path}/{each}", mount) for each in ("data/app", "link"))
    assert all(files.is_missing(f"{tmp_path}/{each}", []) for each in ("data/app", "link"))
    assert (files.is_missing("sh", []), files.is_missing("no-such-program", [])) == (False, True)


def test_only_mac_addresses_are_taken_from_the_file_of_an_address(tmp_path):
    (directory := tmp_path / "run/raftd-address").mkdir(parents=True)
    (directory / "192.0.2.10").write_bytes(b"02:00:00:00:00:0a\n\xff\x1b[2J\n")
    os.mkfifo(directory / "192.0.2.11")
    found = [Files("a", str(tmp_path)).conflicts(f"192.0.2.{each}") for each in (10, 11, 12)]
    assert found == [["02:00:00:00:00:0a"], [], []]


@pytest.mark.system
def test_a_process_in_a_directory_is_named(tmp_path):
    with subprocess.Popen(["cat"], cwd=tmp_path, stdin=subprocess.PIPE) as process:
        assert users_of(str(tmp_path)) == [f"cat {process.pid}"]
        assert users_of(str(tmp_path)[:-1]) == []
