"""A finding about the setup is a violation unless a recent fault explains it."""

import pytest

from tests.hosts.chaos.false_alarms import FalseAlarms, is_intended
from tests.hosts.chaos.properties import RECOVERY_S, Situation, Violation


@pytest.mark.parametrize(
    ("code", "now"),
    [("link-blocked", RECOVERY_S + 1), ("data-deleted", 1), ("service-local-data", 1)],
)
def test_a_partition_explains_only_network_findings_for_a_limited_time(code, now):
    alarms = FalseAlarms()
    alarms.record_faults(Situation(cut={frozenset(("node1", "node2"))}), 0)
    explained = ("link-blocked", "service-down")
    alarms.check("node1", [{"code": each, "subject": "mariadb.service"} for each in explained], 1)
    with pytest.raises(Violation, match=code):
        alarms.check("node1", [{"code": code, "subject": "plain.service"}], now)


def test_only_the_previous_release_may_report_local_data_that_has_been_accepted():
    finding = {"code": "service-local-data", "subject": "mariadb.service"}
    assert is_intended(finding, is_upgraded=False)
    assert not is_intended(finding, is_upgraded=True)
    assert not is_intended(finding | {"subject": "plain.service"}, is_upgraded=False)
