"""Passwords, tokens, preferences and the agents' files, as a release left them while serving.

`serving` in scenarios.py describes the fixture. Its times are compared only with clocks that the
tests set, so the results do not depend on the date or on the speed of the machine.
"""

import os

import pytest
import trio

from raftd.api.auth import password_hash
from raftd.api.auth.logins import Logins
from raftd.api.base.access import DAEMON
from raftd.api.kv.store import Store
from raftd.ha.base.margins import Margins
from raftd.ha.fence.device import TIMEOUT_S, Device
from raftd.ha.fence.feeder import WatchdogFeeder
from raftd.ha.fence.files import WatchdogFiles
from raftd.ha.local.files import Files
from raftd.workloads import agents, keys, preferences
from raftd.workloads.status import QueueStatus
from tests.compatibility.upgrade import passwords
from tests.compatibility.upgrade.agents import TTL_S
from tests.compatibility.upgrade.releases import V0_3_0, V0_4_0, V0_5_0, V0_6_0, V0_7_0, marked_long
from tests.compatibility.upgrade.stored import unpack_with_hosts, upgraded
from tests.raftd.node.cluster import NOON

UNIT = "app.service"
CALL_S = 10


@pytest.fixture(params=[V0_3_0, *marked_long(V0_4_0, V0_5_0, V0_6_0), V0_7_0])
def expected(request, tmp_path):
    return unpack_with_hosts(f"{request.param}-serving", tmp_path)


def set_clocks(cluster, unix_time):
    for host in cluster.hosts.values():
        host.clock_error = unix_time - NOON - trio.current_time()


def files_of(directory, node):
    return Files(UNIT, str(directory / f"host-{node}"))


async def test_the_password_is_accepted_and_the_token_lasts_until_it_expires(
    autojump_clock, tmp_path, expected
):
    token = expected["token"].encode()
    async with upgraded(tmp_path, expected["members"]) as cluster:
        set_clocks(cluster, expected["logged_in_at"] + 300)
        for host in cluster.hosts.values():
            logins = Logins(host.node, Store(host.node))
            client = await logins.client(passwords.NAME, timeout=CALL_S)
            assert (client.all, client.write) == (False, (b"/login/",))
            login = await logins.find(token, stale=False, timeout=CALL_S)
            assert login is not None
            assert (login.client, login.stamp) == (passwords.NAME, client.stamp)
        assert password_hash.matches(passwords.PASSWORD, client.password)
        assert not password_hash.matches("another", client.password)

        set_clocks(cluster, expected["logged_in_at"] + 3600)
        assert await logins.find(token, stale=False, timeout=CALL_S) is None


async def test_the_preference_and_the_records_of_the_agents_are_understood(
    autojump_clock, tmp_path, expected
):
    async with upgraded(tmp_path, expected["members"]) as cluster:
        store = Store(cluster["node1"].node)

        async def get(key):
            return await store.get(key.encode(), caller=DAEMON, timeout=CALL_S)

        preference = preferences.decode((await get(keys.PREFERENCES + UNIT)).value)
        assert (preference.nodes, preference.return_after_ms) == (("node1", "node3"), 300_000)
        assert preference.returns
        holder, service = await get(keys.HOLDERS + UNIT), await get(keys.SERVICES + UNIT)
        assert preferences.last_holder(holder, service) == "node1"

        for node in expected["members"]:
            lease = files_of(tmp_path, node).load_lease().lease
            place = await get(keys.place_of(UNIT, lease))
            report = agents.decode((await get(keys.report_of(UNIT, lease))).value)
            runs, waits = (QueueStatus.RUNS, agents.RUNNING), (QueueStatus.WAITS, agents.WAITING)
            assert (place.value.decode(), report.phase) == (runs if node == "node1" else waits)
            assert (place.lease, report.fence) == (lease, agents.FENCE_ON)


def test_a_new_agent_reads_the_files_of_the_holder_and_of_a_standby(tmp_path, expected):
    holder, standby = files_of(tmp_path, "node1"), files_of(tmp_path, "node2")
    assert (holder.permits(), holder.is_fenced()) == (True, True)
    assert holder.load_lease().until == expected["deadline"]
    assert (standby.permits(), standby.is_fenced(), standby.load_lease().until) == (
        False,
        False,
        None,
    )
    for files in (holder, standby):
        assert files.is_registered()
        assert files.load_lease().margins == Margins(TTL_S, fences=True)
        assert [member.name for member in files.members()] == [UNIT]


def test_a_new_watchdog_daemon_stops_feeding_before_the_stored_deadline(tmp_path, expected):
    top = tmp_path / "host-node1"
    (top / "dev").mkdir()
    os.mkfifo(top / "dev/standin")
    now = expected["deadline"] - 2 * TIMEOUT_S - 1
    with (top / "dev/standin").open("r+b", buffering=0) as fifo:
        os.set_blocking(fifo.fileno(), False)
        device = Device("standin", str(top))
        feeder = WatchdogFeeder(device, WatchdogFiles(str(top)), lambda: now)
        feeder.turn(must_end=False)
        assert fifo.read()
        now += 2
        feeder.turn(must_end=False)
        assert (fifo.read(), feeder.late) == (None, {UNIT})
        device.disarm()
