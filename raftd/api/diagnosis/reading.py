"""Reads the records of services, disks, jobs and reboots that raftctl stores under raftd/.

`WorkloadReader.workloads` reads only this node's state, so it needs no quorum.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

import trio

from raftd.api.base.access import Caller
from raftd.api.kv.store import Store
from raftd.api.leases.locks import Locks
from raftd.errors import CallFailed
from raftd.state_machine.kv.queries import Event, Item
from raftd.workloads import agents, host_records, jobs, keys, mutes, reboots, services, stops
from raftd.workloads.condition import Service
from raftd.workloads.disks import Disk, decode_all
from raftd.workloads.host_records import JobHost
from raftd.workloads.jobs import SUCCESS, Run
from raftd.workloads.reboots import Turn
from raftd.workloads.services import Candidate, Move
from raftd.workloads.status import QueueStatus

_CHANGES = 50
"""How many changes to a set's reports are searched for the time when it began to stop or start."""
_ALL_CHANGES = 500
"""How many changes to all reports are searched for hosts that used to run an agent."""


class Workloads(NamedTuple):
    """The decoded records of all workloads."""

    units: dict[str, Service]
    jobs: dict[str, Run]
    """The last run of each job. The node of a successful run is not looked up."""
    boots: dict[str, Item]
    """The published boot ID of each node's host."""
    turn: Turn | None
    """The current turn to reboot, if a host has it."""
    damaged: list[str]
    """Job and reboot keys whose values cannot be decoded."""
    disks: dict[str, Disk]
    disk_users: set[str]
    """The keys below DISK_USERS, without that prefix."""
    mutes: dict[str, mutes.Mute]
    set_keys: Mapping[str, Item] = {}
    """The keys that `set_records.load` needs, by their full names."""
    blocked_reboots: Mapping[str, str] = {}
    """The boot ID of each node's host when local data last blocked its automatic reboot."""
    not_exported: Sequence[str] = ()
    """The members whose CA the last exported bundle lacks."""
    job_hosts: Mapping[str, Mapping[str, JobHost]] = {}
    """The nodes whose hosts should have each job."""


class WorkloadReader:
    """A single pass over the store. Create a new instance for each pass."""

    def __init__(self, store: Store, locks: Locks, caller: Caller, timeout: float) -> None:
        self._store = store
        self._locks = locks
        self._caller = caller
        self._timeout = timeout
        self._damaged: list[str] = []
        self._boots: dict[str, Item] = {}
        self._flaps: dict[str, list[str]] = {}
        self._reports: tuple[Event, ...] | None = None

    async def workloads(self, *, failovers: bool) -> Workloads:
        """Read all workloads. Raises CallFailed.

        With `failovers`, also look up when each unit last failed over, at one query per unit."""
        self._boots, records, muted = await self._below_each(keys.BOOTS, keys.DISKS, keys.MUTES)
        moves, stop_requests = await self._below_each(keys.SERVICES, keys.STOPS)
        stopped = stops.decode_all(_texts(stop_requests))
        units = await self._units(moves, stopped, failovers=failovers)
        job_keys, host_keys = await self._below_each(keys.JOBS, keys.JOB_HOSTS)
        runs = await self._jobs(job_keys)
        turn = await self._turn()
        disks: dict[str, Disk] = {}
        users: set[str] = set()
        if records:
            replicas = await self._below(keys.REPLICAS)
            disks = decode_all(_texts(records), _texts(replicas))
            users = set(await self._below(keys.DISK_USERS))
        accepted = mutes.decode_all(_texts(muted))
        workloads = Workloads(units, runs, self._boots, turn, self._damaged, disks, users, accepted)
        workloads = workloads._replace(job_hosts=host_records.job_hosts(host_keys, job_keys))
        if not units:
            return workloads
        # The claims are read last, as in `set_records.load`.
        holders, blocked = await self._below_each(keys.HOLDERS, keys.BLOCKED_REBOOTS)
        sets = await self._below(keys.SETS)
        items = [*moves.values(), *muted.values(), *holders.values(), *sets.values()]
        set_keys = {_text(item.key): item for item in items}
        return workloads._replace(set_keys=set_keys, blocked_reboots=_texts(blocked))

    async def _units(
        self, moves: Mapping[str, Item], stopped: Mapping[str, stops.Stop], *, failovers: bool
    ) -> dict[str, Service]:
        queues = await self._queues()
        queues |= {name: [] for name in [*moves, *stopped] if name and name not in queues}
        if not queues:
            return {}
        reports, flaps = await self._below_each(keys.AGENTS, keys.FLAPS)
        for key, item in sorted(flaps.items(), key=lambda each: each[1].modified):
            self._flaps.setdefault(key.partition("/")[0], []).append(_text(item.value))
        units = {}
        for name, queue in sorted(queues.items()):
            if not services.is_only_part(queue):
                move = moves.get(name) if failovers else None
                service = await self._service(name, queue, reports, move)
                units[name] = service._replace(stop=stopped.get(name))
        return units

    async def _queues(self) -> dict[str, list[Candidate]]:
        """Return the lock queue of each unit. This takes a single query, because on a busy host
        every query waits a long time for its thread."""
        name = keys.UNITS.removesuffix("/").encode()
        claims = await self._locks.list(
            name, below=True, stale=True, caller=self._caller, timeout=self._timeout
        )
        queues = services.queues(claims)
        return {unit: services.merge_hold(queue) for unit, queue in queues.items() if unit}

    async def _service(
        self, unit: str, queue: list[Candidate], reports: Mapping[str, Item], move: Item | None
    ) -> Service:
        own, later_boot = {}, ""
        for each in queue:
            if item := reports.get(keys.report_of(unit, each.lease).removeprefix(keys.AGENTS)):
                own[each.lease] = agents.decode(item.value)
                boot = self._boots.get(each.node)
                if each is queue[0] and boot and boot.modified > item.modified:
                    later_boot = _text(boot.value)
        service = Service(queue, own, boot=later_boot, flaps=self._flaps.get(unit, ()))
        # A part of another set has no reports, and its condition is that of the other set.
        if queue and queue[0].status is not QueueStatus.PART and not service.says_it_runs:
            changes = [
                agents.ReportChange(_text(each.key), each.time_ms, agents.decode(each.value or b""))
                for each in await self._history(f"{keys.AGENTS}{unit}/", _CHANGES, prefix=True)
            ]
            service = service._replace(changes=changes)
        if not service.standbys:
            service = service._replace(former=await self._former(unit))
        if move and services.decode(Move(), move.value).is_failover:
            for event in await self._history(f"{keys.SERVICES}{unit}"):
                service = service._replace(failover_ms=event.time_ms)
        return service

    async def _former(self, unit: str) -> list[str]:
        """Return the nodes whose agents have recently reported. All units share one query."""
        if self._reports is None:
            self._reports = await self._history(keys.AGENTS, _ALL_CHANGES, prefix=True)
        prefix = f"{keys.AGENTS}{unit}/".encode()
        return [each.node for each in self._reports if each.value and each.key.startswith(prefix)]

    async def _jobs(self, items: Mapping[str, Item]) -> dict[str, Run]:
        found = {}
        for name, item in items.items():
            try:
                found[name] = jobs.read(item.value, "", 0, item.modified)
                if found[name].result != SUCCESS:  # only the history has its node and time
                    del found[name]
                    for last in await self._history(f"{keys.JOBS}{name}"):
                        if last.value is not None:
                            found[name] = jobs.read(
                                last.value, last.node, last.time_ms, last.revision
                            )
            except ValueError:
                self._damaged.append(_text(item.key))
        return found

    async def _turn(self) -> Turn | None:
        last = next(iter(await self._history(keys.REBOOT)), None)
        if last is None or last.value is None:
            return None
        try:
            return reboots.read(last.value, last.time_ms, last.revision)
        except ValueError:
            self._damaged.append(keys.REBOOT)
            return None

    async def _history(
        self, key: str, limit: int = 1, *, prefix: bool = False
    ) -> tuple[Event, ...]:
        found = await self._store.history(
            key.encode(),
            prefix=prefix,
            limit=limit,
            stale=True,
            caller=self._caller,
            timeout=self._timeout,
        )
        return found.events

    async def _below_each(self, *prefixes: str) -> list[dict[str, Item]]:
        """Read concurrently, so that the queries wait for a thread only once."""
        found: dict[str, dict[str, Item]] = {}
        failures: list[CallFailed] = []

        async def read(prefix: str) -> None:
            try:
                found[prefix] = await self._below(prefix)
            except CallFailed as error:  # a nursery would raise it in an exception group
                failures[:] = [error]
                nursery.cancel_scope.cancel()

        async with trio.open_nursery() as nursery:
            for each in prefixes:
                nursery.start_soon(read, each)
        if failures:
            raise failures.pop()
        return [found[each] for each in prefixes]

    async def _below(self, prefix: str) -> dict[str, Item]:
        found: dict[str, Item] = {}
        after = None
        while True:
            page = await self._store.range(
                prefix.encode(), after=after, stale=True, caller=self._caller, timeout=self._timeout
            )
            found |= {_text(each.key).removeprefix(prefix): each for each in page.items}
            if not page.more:
                return found
            after = page.items[-1].key


def _texts(items: Mapping[str, Item]) -> dict[str, str]:
    return {key: _text(item.value) for key, item in items.items()}


def _text(data: bytes) -> str:
    return data.decode(errors="replace")
