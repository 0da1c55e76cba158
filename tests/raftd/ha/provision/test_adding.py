"""`raftctl units add` closes a guard that was left open, but leaves an agent's permit alone."""

import pytest

from raftd.ha.base.margins import Margins
from raftd.ha.local.files import Files, SavedLease
from raftd.ha.provision import adding, plan
from raftd.ha.provision.request import Request
from tests.raftd.ha.unit_graph import APP, graph


@pytest.fixture
def permit(own, monkeypatch):
    monkeypatch.setattr(adding, "systemctl", lambda *words: None)
    own.pending.parent.mkdir(parents=True)
    return own.pending.with_name(APP)


def add_service():
    units = graph()
    adding.apply(plan.make(Request(APP), units), units, is_standby=False)


def test_adding_a_service_closes_the_guard_that_a_disabled_agent_has_left_open(permit):
    Files(APP).retire()
    assert permit.exists()
    add_service()
    assert not permit.exists()


def test_adding_a_service_keeps_the_permit_file_of_a_running_agent(permit):
    Files(APP).register()
    Files(APP).save_lease(SavedLease(7, None, Margins()), permits=False)
    add_service()
    assert permit.exists()


def test_adding_a_service_keeps_the_permit_of_a_holder_that_has_not_registered(permit):
    """An agent of raftd 0.1 does not register."""
    permit.write_text("7 1000")
    add_service()
    assert Files(APP).permits()
