"""`Agent` writes the keys that a real agent would write, for tests of findings about its unit."""

import trio

from raftd import __version__
from raftd.api.api import Api
from raftd.api.base.access import DAEMON
from raftd.workloads import agents, keys
from raftd.workloads.agents import Report
from raftd.workloads.status import QueueStatus
from tests.raftd.api.findings import found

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


async def of_the_unit(host):
    await trio.sleep(0.2)
    return {code: each for (code, subject), each in (await found(host)).items() if subject == UNIT}
