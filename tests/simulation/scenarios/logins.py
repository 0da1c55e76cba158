"""Logins on nodes whose clocks are wrong: `Tokens`.

one clock revokes no login   every node accepts a token that was used within half its lifetime,
                             whichever nodes have issued, renewed and swept it
one clock extends no login   no node accepts or stores a token that was idle for its lifetime

The simulation has no etcd port, so `Tokens` calls raftd.api.auth.logins as raftd.etcd.callers does.
"""

from __future__ import annotations

from contextlib import suppress
from random import Random

import trio

from raftd.api.auth.client_list import Client
from raftd.api.auth.logins import LIFETIME, TOKENS, Logins
from raftd.api.base.access import DAEMON
from raftd.api.kv.store import Store
from tests.simulation.scenarios.locks import EXPECTED_ERRORS
from tests.simulation.simulator.violation import Violation

REVOKES, EXTENDS = "one clock revokes no login", "one clock extends no login"
CLIENT = Client(all=True, password="a hash")


class Tokens:
    """The methods raise Violation. Except for `check`, they also raise what a failed call does."""

    def __init__(self, world):
        self._world = world
        self._timeout = 2 * world.plan.settings.election_timeout[1]
        self._random = Random(f"logins {world.plan.seed}")
        self._logins = {}

    async def check(self, hosts):
        """Log in at each host, sweep at each host, and use each token at each host.

        A call may fail, for example during an election, but it must not give a wrong result."""
        tokens, processes = [], [host.process for host in hosts if host.process is not None]
        for process in processes:
            with suppress(*EXPECTED_ERRORS):
                tokens.append(await self.issue(process))
        for process in processes:
            with suppress(*EXPECTED_ERRORS):
                await self.sweep(process)
        for process in processes:
            with suppress(*EXPECTED_ERRORS):
                await self.demand_valid(process, *tokens)

    async def issue(self, process):
        token = await process.order(self._at(process).issue, "app", CLIENT, timeout=self._timeout)
        return token.encode()

    async def sweep(self, process):
        await process.order(self._at(process).sweep)

    async def demand_valid(self, process, *tokens):
        for token in tokens:
            if not await process.order(self._use, self._at(process), token):
                raise Violation(REVOKES, f"{process.name} rejects a token; {self._errors()}")
            self._world.count("login token used")

    async def demand_expired(self, process, *tokens):
        for token in tokens:
            if await process.order(self._use, self._at(process), token):
                raise Violation(EXTENDS, f"{process.name} accepts an idle token; {self._errors()}")

    async def demand_stored(self, process, count):
        read = Store(process.node).range
        page = await process.order(read, TOKENS, caller=DAEMON, timeout=self._timeout)
        if (found := len(page.items)) != count:
            text = f"{found} tokens are stored instead of {count}; {self._errors()}"
            raise Violation(EXTENDS if found > count else REVOKES, text)

    async def pass_time(self):
        """Advance all wall clocks by a third of a lifetime. Sleeping that long would be slow."""
        await trio.sleep(0.2)  # for renewals that are under way
        for host in self._world.nodes.values():
            host.wall_offset += LIFETIME / 3 + 10

    async def _use(self, logins, token):
        login = logins.remembered(token)
        login = login or await logins.find(token, stale=False, timeout=self._timeout)
        if login is not None:
            logins.use(token, login)
        return login is not None

    def _at(self, process):
        if process not in self._logins:
            self._logins[process] = Logins(process.node, Store(process.node), self._random)
        return self._logins[process]

    def _errors(self):
        offsets = {name: host.wall_offset for name, host in self._world.nodes.items()}
        return f"the clocks are ahead by {offsets}"
