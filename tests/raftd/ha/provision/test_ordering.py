"""The dependencies that raftd writes create no ordering cycle."""

import random
from graphlib import CycleError, TopologicalSorter
from itertools import combinations, pairwise

import pytest

from raftd.ha.base.failure import Failure
from raftd.ha.provision import directives, ordering, plan
from tests.raftd.ha.provision.setups import MOUNT, PART, WRAPPER
from tests.raftd.ha.unit_graph import APP, IP, graph

LINES = {IP: f"After={IP}\n", MOUNT: "RequiresMountsFor=/srv/shop\n"}
BOTH = f"[Unit]\n{LINES[IP]}{LINES[MOUNT]}"
LIKE_NFS = [*pairwise([PART, "nfs-client.target", "remote-fs-pre.target", MOUNT])]
PULLS = (f"{APP} pulls {MOUNT}", f"{APP} pulls {IP}")


def ordered(pairs, *facts, early=()):
    """Return a graph in which the first unit of each pair starts before the second."""
    units = graph(*WRAPPER, *facts)
    for name in {name for pair in pairs for name in pair}:
        after = tuple(a for a, b in pairs if b == name)
        units.units[name] = units[name]._replace(after=after, is_early=name in early)
    return units


def test_an_early_part_does_not_wait_for_the_disk(own, with_disk):
    units = ordered(LIKE_NFS, f"{PART} is active", early=[PART])
    assert plan.make(with_disk("app"), units).writes.keys() == {own.drop_in(APP)}


def test_a_service_that_precedes_the_network_does_not_wait_for_its_address(own, with_disk):
    units = ordered([(APP, "network.target"), ("network.target", IP)])
    writes = plan.make(with_disk("app 192.0.2.10/24"), units).writes
    assert writes[own.drop_in(APP)] == f"[Unit]\nRequires={IP}\n{LINES[MOUNT]}"


def test_a_unit_that_may_need_the_data_never_loses_its_disk(own, with_disk):
    for unit in (APP, PART):
        pairs = [(unit, "x.target"), ("x.target", MOUNT)]
        with pytest.raises(Failure, match=f"{unit} before x.target before {MOUNT}"):
            plan.make(with_disk("app"), ordered(pairs, early=[APP]))
        own.write(own.drop_in(unit), BOTH)
        ordering.repair(APP, ordered([*pairs, (MOUNT, unit)], *PULLS, early=[APP]))
        assert own.found()[own.drop_in(unit)] == BOTH


@pytest.mark.parametrize(
    "body, left", [(BOTH, [f"[Unit]\n{LINES[IP]}"]), (f"[Unit]\n{LINES[MOUNT]}", [])]
)
def test_an_upgrade_removes_only_the_cycle_and_reports_it_once(own, capsys, body, left):
    own.write(own.drop_in(PART), body)
    for _ in range(2):
        ordering.repair(APP, ordered([*LIKE_NFS, (MOUNT, PART)], *PULLS, early=[PART]))
        assert [*own.found().values()] == left
    assert capsys.readouterr().out.count(PART) == 1


def has_cycle(pairs):
    try:
        TopologicalSorter({b: [a for a, c in pairs if c == b] for _, b in pairs}).prepare()
    except CycleError:
        return True
    return False


@pytest.mark.long
def test_only_dependencies_that_close_a_cycle_are_omitted_even_if_systemd_has_loaded_them():
    parts = [f"{each}.service" for each in "abcd"]
    drop_ins = {part: directives.parse(BOTH) for part in parts}
    wanted = [(first, part) for first in LINES for part in parts]
    for choose in map(random.Random, range(200)):
        names = choose.sample([*parts, *LINES, "x.target", "y.target"], 8)
        pairs = [p for p in combinations(names, 2) if choose.random() < 0.3 and p not in wanted]
        result = ordering.without_cycles(APP, ordered(pairs, *PULLS, early=parts), drop_ins)
        kept = [(a, b) for a, b in wanted if LINES[a] in directives.render(result[b])]
        assert not has_cycle(pairs + kept)
        assert all(has_cycle([*pairs, *kept, each]) for each in wanted if each not in kept)
        for loaded in (kept, wanted):
            units = ordered(pairs + loaded, *PULLS, early=parts)
            assert ordering.without_cycles(APP, units, drop_ins) == result
