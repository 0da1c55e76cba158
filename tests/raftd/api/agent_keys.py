"""`Agent` writes the keys that a real agent would write, for tests of findings about its unit."""

import json
from contextlib import asynccontextmanager
from types import SimpleNamespace

import trio

from raftd import __version__
from raftd.api.api import Api
from raftd.api.base.access import DAEMON
from raftd.workloads import agents, keys
from raftd.workloads.agents import RUNNING, WAITING, Report
from raftd.workloads.set_records import DataClaim
from raftd.workloads.status import QueueStatus
from tests.raftd.api.findings import found
from tests.raftd.node.cluster import running

ROOT = {"caller": DAEMON, "timeout": 5}
UNIT, SET = "app.service", ("app.service", "srv.mount")


class Agent:
    def __init__(self, host):
        self.api, self.lease = Api(host.node, reload=bool), 0

    async def join(self, state=QueueStatus.WAITS):
        if self.lease:
            await self.api.leases.revoke(self.lease, **ROOT)
        self.lease = (await self.api.leases.grant(86_400_000, **ROOT)).id
        await self.say(state)
        return self

    async def say(self, state):
        await self._put(keys.place_of(UNIT, self.lease), state)

    async def report(self, phase, units=SET, version=__version__, **fields):
        value = agents.encode(Report(phase, units, version=version, **fields))
        await self._put(keys.report_of(UNIT, self.lease), value)

    async def _put(self, key, value):
        await self.api.store.put(key.encode(), value.encode(), self.lease, **ROOT)


@asynccontextmanager
async def service(tmp_path, needs, standby_state, in_use=()):
    """n1 runs the service and has the claim. n2 is its standby."""
    async with running(tmp_path) as cluster:
        await cluster.leader()
        api = Api(cluster["n1"].node, reload=bool)

        async def put(key, value):
            await api.store.put(key.encode(), value.encode(), 0, **ROOT)

        holder = await Agent(cluster["n1"]).join(QueueStatus.RUNS)
        standby = await Agent(cluster["n2"]).join(standby_state)
        await holder.report(RUNNING, machine="1", boot="first")
        await standby.report(WAITING, machine="2")
        claim = DataClaim("n1", "1", api.cluster.cluster_id, holder.lease, in_use)
        await put(keys.needs_of(UNIT), json.dumps(needs._asdict()))
        await put(keys.claim_of(UNIT), json.dumps(claim._asdict()))
        yield SimpleNamespace(
            n1=cluster["n1"], n2=cluster["n2"], holder=holder, standby=standby, put=put
        )


async def of_the_unit(host):
    await trio.sleep(0.2)
    return {code: each for (code, subject), each in (await found(host)).items() if subject == UNIT}
