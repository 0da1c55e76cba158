"""A drain spreads the sets, and `raftctl units stop` outlasts reboots until the last removal."""

from __future__ import annotations

import json
from collections import Counter

import pytest

pytestmark = pytest.mark.long
_SETS = r"""
for number in 1 2 3 4 5; do
    printf '[Service]\nExecStart=sleep 1d\n' >/etc/systemd/system/app$number.service
    raftctl units add app$number
done
"""


def holders(host):
    units = map(json.loads, host.sh("raftctl units -o json").splitlines())
    return {unit["unit"]: unit["node"] for unit in units}


def test_a_stopped_set_outlasts_a_power_cut_and_ends_with_its_removal(hosts):
    hosts.form_cluster("--tokens")
    one = hosts["node1"]
    one.until("raftctl status | grep 'any one node'")
    for host in hosts.values():
        host.sh(_SETS)
    one.sh("raftctl drain --strict && raftctl undrain")
    assert sorted(Counter(holders(one).values()).values()) == [2, 3]

    last = holders(one)["app1.service"]
    one.sh("raftctl units stop app1")
    assert "root@node1 has stopped app1.service" in one.until("raftctl status --check")
    hosts.power_off(last)
    hosts.power_on(last)
    one.until("raftctl status --check", 120)
    assert {host.show("app1", "ActiveState") for host in hosts.values()} == {"inactive"}
    assert one.sh("raftctl units start app1") == f"{last} runs app1.service"

    one.sh("raftctl units stop app1")
    for host in hosts.values():
        host.sh("raftctl units remove app1")
    assert "app1" not in one.sh("raftctl kv range raftd/")
    one.until("raftctl status --check")
