"""A node that cannot examine the services never reports less than a healthy node would."""

import pytest
import trio

from raftctl.diagnosis import check
from raftd.api.api import Api
from raftd.api.base.access import DAEMON
from raftd.workloads import keys, services
from raftd.workloads.services import Move
from tests.raftd.api.findings import health
from tests.raftd.node.cluster import running

pytestmark = pytest.mark.usefixtures("free_mib")


async def hang(*_, **__):
    await trio.sleep_forever()


async def judged(host):
    return check.evaluate(await health(host).status(caller=DAEMON))


@pytest.mark.parametrize(
    "fault",
    [
        pytest.param("deaf", marks=pytest.mark.long),
        pytest.param("diverged", marks=pytest.mark.long),
        "slow reads",
    ],
)
async def test_a_degraded_node_reports_unknown_instead_of_a_warning_while_a_service_is_down(
    autojump_clock, tmp_path, monkeypatch, fault
):
    async with running(tmp_path) as cluster:
        leader, (sick, _) = await cluster.leader(), await cluster.followers()
        await leader.put(f"{keys.SERVICES}app.service", services.encode(Move(node=leader.name)))
        await trio.sleep(1)
        assert (await judged(sick))[0] is check.State.CRITICAL

        if fault == "deaf":
            cluster.network.addresses[sick.name] = "nowhere"
        elif fault == "diverged":
            sick.node.core.health.distrust_state("its state differs")
        else:
            monkeypatch.setattr(sick.node, "read", hang)
        await trio.sleep(4)
        state, sentence = await judged(sick)
        assert state is check.State.UNKNOWN
        assert sentence.startswith("the state of services and jobs is unknown: ")
        assert (await judged(leader))[0] is check.State.CRITICAL

        metrics, _ = await Api(sick.node, reload=bool).metrics.collect(caller=DAEMON)
        samples = {each["name"]: each["samples"] for each in metrics}
        assert samples["raftd_ready"][0]["value"] == 0
        assert not [name for name in samples if name.startswith("raftd_unit")]
