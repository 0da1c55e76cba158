"""A check is tried only if the addresses that it needs are up."""

import pytest

from raftd.ha.provision import plan, trials
from tests.raftd.ha.provision.setups import ask
from tests.raftd.ha.unit_graph import APP, graph


@pytest.mark.usefixtures("own")
@pytest.mark.parametrize(
    "text, is_up",
    [
        ("http://192.0.2.1/", False),
        ("192.0.2.1:80", False),
        ("raftd-address@192.0.2.1-24.service", False),
        ("http://[2001:DB8::1]:80/", False),
        ("raftd-address@2001:db8::1-64.service", False),
        ("http://192.0.2.10/", True),
        ("http://[2001:db8::1a]/", True),
        ("ping 2001:db8::1:2", True),
    ],
)
def test_only_a_whole_address_counts_as_mentioned(monkeypatch, text, is_up):
    """The service runs, but its new addresses 192.0.2.1 and 2001:db8::1 are not up yet."""
    units = graph(f"{APP} is active")
    monkeypatch.setattr(trials, "query", lambda names: [units[name] for name in names])
    made = plan.make(ask("app 192.0.2.1/24 2001:db8::1/64"), units)
    assert trials.is_up(made, text) is is_up
