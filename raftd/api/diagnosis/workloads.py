"""`Reading.workloads`: the services, jobs and reboot that raftctl has recorded under raftd/.

It reads only this node's state, so it needs no quorum. raftctl.elect, raftctl.jobs and
raftctl.reboot describe the keys.
"""

from __future__ import annotations

from typing import NamedTuple, TypeVar

import msgspec

from raftd.api.access import Caller
from raftd.api.locks import Locks
from raftd.api.publishing import BOOTS, JOBS
from raftd.api.store import Store
from raftd.state_machine.kv.queries import Event, Item

T = TypeVar("T")

UNITS, SERVICES, REBOOT = b"raftd/units/", b"raftd/services/", b"raftd/reboot"
PART = "is part of "
SUCCESS = "success"


class Claim(NamedTuple):
    node: str
    state: str
    since_ms: int


class Run(msgspec.Struct, frozen=True):
    """The last run of a job. `node` is not looked up if it has succeeded."""

    every_ms: int
    started_ms: int = 0
    result: str | None = None
    boot: str = ""
    process: str = ""
    node: str = ""
    has_rebooted: bool = False


class Turn(msgspec.Struct, frozen=True):
    node: str
    since_ms: int = 0


class Workloads(NamedTuple):
    units: dict[str, list[Claim]]
    """The first claim has the lock. A unit has none if no agent is left."""
    jobs: dict[str, Run]
    turn: Turn | None
    damaged: list[str]
    """Keys of jobs or of the reboot whose values make no sense."""


class Reading:
    def __init__(self, store: Store, locks: Locks, caller: Caller, timeout: float) -> None:
        self._store = store
        self._locks = locks
        self._caller = caller
        self._timeout = timeout
        self._damaged: list[str] = []

    async def workloads(self) -> Workloads:
        """Raises CallFailed."""
        return Workloads(await self._units(), await self._jobs(), await self._turn(), self._damaged)

    async def _units(self) -> dict[str, list[Claim]]:
        names = {key.rpartition("/")[0] for key in await self._below(UNITS)}
        units = {}
        for name in sorted(names.union(await self._below(SERVICES)) - {""}):
            found = await self._locks.list(
                UNITS + name.encode(), stale=True, caller=self._caller, timeout=self._timeout
            )
            claims = [Claim(each.node, _text(each.process), each.since_ms) for each in found]
            if not claims or not all(each.state.startswith(PART) for each in claims):
                units[name] = claims
        return units

    async def _jobs(self) -> dict[str, Run]:
        items = await self._below(JOBS)
        boots = await self._below(BOOTS) if items else {}
        jobs = {}
        for name, item in items.items():
            run = self._decode(item, Run)
            if run and run.result == SUCCESS:
                jobs[name] = run
            elif (
                run and (event := await self._last(item.key)) and (run := self._decode(event, Run))
            ):
                boot = boots.get(event.node)
                later = _text(boot.value) if boot and boot.modified > event.revision else run.boot
                jobs[name] = msgspec.structs.replace(
                    run,
                    node=event.node,
                    started_ms=run.started_ms or event.time_ms,
                    has_rebooted=run.boot not in {"", later},
                )
        return jobs

    async def _turn(self) -> Turn | None:
        if (event := await self._last(REBOOT)) and (turn := self._decode(event, Turn)):
            return Turn(turn.node, event.time_ms)
        return None

    def _decode(self, found: Item | Event, shape: type[T]) -> T | None:
        try:
            return None if found.value is None else msgspec.json.decode(found.value, type=shape)
        except (msgspec.DecodeError, ValueError, RecursionError):
            self._damaged.append(_text(found.key))
            return None

    async def _last(self, key: bytes) -> Event | None:
        found = await self._store.history(
            key, limit=1, stale=True, caller=self._caller, timeout=self._timeout
        )
        return next(iter(found.events), None)

    async def _below(self, prefix: bytes) -> dict[str, Item]:
        found: dict[str, Item] = {}
        after = None
        while True:
            page = await self._store.range(
                prefix, after=after, stale=True, caller=self._caller, timeout=self._timeout
            )
            found |= {_text(each.key.removeprefix(prefix)): each for each in page.items}
            if not page.more:
                return found
            after = page.items[-1].key


def _text(data: bytes) -> str:
    return data.decode(errors="replace")
