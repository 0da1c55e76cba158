"""Mutations of the checks of remote clients, of renewals, and of the wait for the first leader."""

import math

import trio
from msgspec.structs import replace

from raftd.api.leases import renewal
from raftd.api.leases.renewal import Renewal
from raftd.errors import Refused
from raftd.node.core import Core
from raftd.node.requests.leases import Leases
from raftd.state_machine.kv import commands, guards, queries
from tests.simulation.mutations import mutation
from tests.simulation.stories import clients as stories


@mutation("a write is applied whatever became of its client's entry", story=stories.rights_change)
def write_ignores_the_entry(patches):
    patches.set(guards, "check_entry", lambda *_: None)


@mutation("a write needs only some entry of its client", story=stories.rights_change)
def write_ignores_the_revision(patches):
    def check(cursor, wanted, level):
        key = guards.entry_key(wanted.client)
        if not cursor.execute("SELECT 1 FROM items WHERE key = ?", (key,)).fetchone():
            original(cursor, wanted, level)

    original = patches.set(guards, "check_entry", check)


@mutation("a write without a revision is applied at level 4", story=stories.node_below_level_4)
def write_needs_no_revision(patches):
    original = patches.set(
        guards, "check_entry", lambda cursor, wanted, _: original(cursor, wanted, 0)
    )


@mutation("a keep-alive is accepted whatever became of the entry", story=stories.rights_change)
def keep_alive_ignores_the_entry(patches):
    async def check(self, request, sender):
        return await original(self, replace(request, entry_revision=0), sender)

    original = patches.set(Leases, "_check_client", check)


@mutation("the leader looks at the entry before it has caught up", story=stories.rights_change)
def keep_alive_checks_an_old_state(patches):
    async def check(self, request, _):
        query = queries.encode(commands.Get(guards.entry_key(request.client)))
        found = queries.decode_items(await self._reads.read(query, stale=True, timeout=5))
        if [item.modified for item in found.items] != [request.entry_revision]:
            raise Refused(guards.OUTDATED)

    patches.set(Leases, "_check_client", check)


@mutation("a refused keep-alive renews the lease", story=stories.removed_client_insists)
def renewal_before_the_check(patches):
    async def check(self, request, sender):
        self._times.renew(request.ids, trio.current_time())
        return await original(self, request, sender)

    original = patches.set(Leases, "_check_client", check)


@mutation("a keep-alive without a revision passes at level 4", story=stories.node_below_level_4)
def keep_alive_needs_no_revision(patches):
    async def check(self, request, sender):
        request = replace(request, entry_revision=request.entry_revision or 0)
        return await original(self, request, sender)

    original = patches.set(Leases, "_check_client", check)


@mutation("the response to an earlier attempt is ignored", story=stories.slow_renewals)
def only_the_last_attempt_counts(patches):
    def finished(self, sent, attempt):
        if attempt is self._latest:
            original(self, sent, attempt)

    original = patches.set(Renewal, "_finished", finished)


@mutation("an unanswered keep-alive is not repeated", story=stories.lost_renewal)
def renewal_is_not_repeated(patches):
    patches.set(renewal, "RETRY_TICKS", math.inf)


@mutation("a node that has just started reports no leader", story=stories.transfer_after_a_restart)
def no_wait_for_the_first_leader(patches):
    patches.set(Core, "expects_leader", False)
