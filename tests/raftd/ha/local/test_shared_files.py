"""The files that an agent shares with its next process, and with the agents of other sets."""

import fcntl

import pytest

from raftd.ha.base.margins import Margins
from raftd.ha.local.files import Files, SavedLease
from raftd.ha.systemd.unit_set import SetUnit
from tests.raftd.ha.unit_graph import APP, IP

OTHER = "other.service"


@pytest.fixture
def run(tmp_path):
    directory = tmp_path / "run/raftd-elect"
    directory.mkdir(parents=True)
    return directory


def registered(name, top):
    files = Files(name, str(top))
    files.register()
    return files


def with_address(name):
    return [SetUnit(name, "elected"), SetUnit(IP, "address")]


def before_each_write(files, action):
    replace = files._replace

    def act_and_replace(*arguments, **options):
        action()
        replace(*arguments, **options)

    files._replace = act_and_replace


@pytest.mark.parametrize("exits", [False, True], ids=["drops-address", "exits"])
def test_an_agent_leaves_the_deadline_of_an_address_that_has_moved_to_another_set(
    tmp_path, run, exits
):
    former = registered(APP, tmp_path)
    current = registered(OTHER, tmp_path)
    for name, files in ((APP, former), (OTHER, current)):
        files.update_members(with_address(name))
        files.save_lease(SavedLease(7, 99.5, Margins()), permits=True)

    if exits:
        former.retire()
    else:
        former.update_members([SetUnit(APP, "elected")])

    deadlines = [link.resolve().name for link in run.glob("*.deadline")]
    assert deadlines == [f"{OTHER}.lease"]


def test_a_set_is_not_saved_if_another_set_has_changed_since_its_validation(tmp_path, run):
    first = registered(APP, tmp_path)
    second = registered(OTHER, tmp_path)
    outdated = second.other_sets()
    assert first.save(with_address(APP), first.other_sets())

    assert not second.save(with_address(OTHER), outdated)
    assert first.sets_with(IP) == [APP]


def test_no_other_agent_can_save_between_the_comparison_and_the_write_of_a_set(tmp_path, run):
    def try_to_lock():
        with (run / "sets.lock").open() as lock, pytest.raises(BlockingIOError):
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)

    files = registered(APP, tmp_path)
    before_each_write(files, try_to_lock)
    assert files.save(with_address(APP), {})
    assert files.sets_with(IP) == [APP]


def test_the_next_process_loads_the_saved_lease(tmp_path):
    permit = tmp_path / "run/raftd-elect" / APP
    permit.parent.mkdir(parents=True)
    files = Files(APP, str(tmp_path))
    assert files.load_lease() is None
    for memory in (SavedLease(2**62, 99.5, Margins(2.5, 0)), SavedLease(7, None, Margins())):
        files.save_lease(memory, permits=bool(memory.until))
        assert (files.load_lease(), bool(permit.read_text())) == (memory, bool(memory.until))


def test_of_two_agents_that_start_together_the_second_sees_the_first_set(tmp_path):
    (tmp_path / "run/raftd-elect").mkdir(parents=True)
    first, second = Files(APP, str(tmp_path)), Files("b.service", str(tmp_path))
    members = [SetUnit(APP, "elected"), SetUnit(IP, "address", group="/x")]
    first.register()
    assert first.save(members, {})
    assert not second.save([SetUnit(IP, "address")], {})
    assert second.other_sets() == {APP: members}
