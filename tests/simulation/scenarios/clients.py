"""Clients: each does one operation at a time, with a value of its own every time, and writes down
what it saw (tests.support.history). An operation without an answer is never repeated: what comes
next is a new one."""

from __future__ import annotations

from functools import partial
from random import Random
from typing import TYPE_CHECKING

import trio

from raftd.errors import CallFailed, NoSpace, OutcomeUnknown
from raftd.state_machine.kv import outcome
from raftd.state_machine.kv.commands import (
    Changed,
    Compare,
    Decided,
    Delete,
    Get,
    Put,
    Txn,
    decode_result,
    encode,
)
from raftd.state_machine.kv.queries import Pages, decode_answer, decode_items
from tests.simulation.simulator.threads import Killed
from tests.simulation.simulator.violation import Violation
from tests.support.history import Kind, Operation, Outcome

if TYPE_CHECKING:
    from tests.simulation.simulator.process import Process
    from tests.simulation.simulator.world import World

SLOWEST_CLOCK = 0.5
Seen = tuple[Outcome, str | None, int | None]
"""Outcome, what was found, revision."""


class Client:
    """`stopped` ends it after the operation under way."""

    def __init__(self, world: World, number: int) -> None:
        self._world = world
        self._number = number
        self._random = Random(f"client {world.plan.seed} {number}")
        self._count = 0
        self._node = ""
        self._last_seen: dict[str, str | None] = {}
        self.stopped = False
        self.answered = 0

    async def run(self) -> None:
        await trio.sleep(self._random.uniform(0.0, 1.0))
        while not self.stopped:
            process = self._world.some_process(self._random, self._node)
            if process is not None:
                self._node = process.name
                await self._do(process, self._choose(process))
            await trio.sleep(self._random.expovariate(1.0 / self._world.plan.think_time))

    def _choose(self, process: Process) -> Operation:
        world, random = self._world, self._random
        self._count += 1
        key = f"k{random.randrange(world.plan.keys)}"
        kind: Kind = random.choice(("get", "get", "put", "put", "put", "cas", "cas", "delete"))
        is_old = process.leads and process is not world.leader()
        if (kind == "delete" or is_old) and random.random() < 0.5:
            kind = "get"  # an old leader must not answer it
        value = expected = None
        if kind in {"put", "cas"} and not (kind == "cas" and random.random() < 0.1):
            value = f"{self._number}.{self._count}".ljust(world.plan.value_bytes, "_")
        if kind == "cas":
            expected = self._last_seen.get(key)
        return Operation(
            self._number, _ns(world.now), 0, kind, key, value, expected, node=self._node
        )

    async def _do(self, process: Process, operation: Operation) -> None:
        is_read = operation.operation == "get"
        clock = process.host.clock
        seen: Seen = "failed" if is_read else "unknown", None, None
        longest = self._world.plan.settings.election_timeout[1]
        timeout = longest * self._random.choice((0.1, 0.3, 1.0, 4.0))
        late = clock.local(self._world.now) + timeout
        ask = self._read if is_read else self._write
        try:
            # A comparison that fails asks twice.
            with trio.move_on_after(2 * (timeout / SLOWEST_CLOCK + longest)) as waited:
                seen = await ask(process, operation, timeout)
            if waited.cancelled_caught:
                self._check_end(process, operation)
        except Killed:
            pass
        except OutcomeUnknown as error:
            self._check_reason(operation, error, is_late=clock.local(self._world.now) >= late)
        except CallFailed as error:
            seen = "failed", None, None
            if isinstance(error, NoSpace):
                self._world.count("put refused for lack of space")
        finally:  # also if the end of the run comes first
            self._note(operation, *seen)

    def _check_end(self, process: Process, operation: Operation) -> None:
        """A node answers in time, or says that it cannot."""
        if process.is_dead or process.is_ending or process.was_stopped:
            return
        if process.scheduler._is_over and process.scheduler._jobs:
            return  # it has failed, and exits as soon as its slow disk lets its threads finish
        raise Violation(
            "every call ends", f"{process.name} has not answered after its time: {operation}"
        )

    def _check_reason(self, operation: Operation, error: OutcomeUnknown, *, is_late: bool) -> None:
        """While a node runs, an outcome is unknown only if the client's time was over."""
        if not is_late:
            raise Violation("exactly once", f"{error}: {operation}")
        self._world.count("outcome unknown in time")

    async def _read(self, process: Process, operation: Operation, timeout: float) -> Seen:
        outcomes = self._world.outcomes
        floor = outcomes.read_floor
        query = encode(Get(operation.key.encode()))
        answer = await process.ask(lambda: process.node.read(query, stale=False, timeout=timeout))
        found = decode_items(answer)
        if found.applied_index < floor:
            raise Violation(
                "no stale read",
                f"{process.name} answers a read from its state at {found.applied_index}; a state at"
                f" {floor} had been seen before the read was asked",
            )
        outcomes.seen(found.applied_index)
        return "ok", found.items[0].value.decode() if found.items else None, None

    async def _write(self, process: Process, operation: Operation, timeout: float) -> Seen:
        command = _command(operation)
        body = encode(command)
        applied = await process.ask(partial(process.node.propose, body, uid=0, timeout=timeout))
        result = decode_result(applied)
        self._world.outcomes.acknowledged(body, result.revision, applied)
        if isinstance(command, Txn):
            assert isinstance(result, Decided), f"{operation} was refused: {result}"
            if result.failed[0]:
                return await self._found(process, command, result, timeout)
        else:
            assert isinstance(result, Changed), f"{operation} was refused: {result}"
        return "ok", None, result.revision

    async def _found(self, process: Process, txn: Txn, decided: Decided, timeout: float) -> Seen:
        """What was there instead of what was expected."""
        query = encode(outcome.reads(txn, decided))
        try:
            answer = await process.ask(
                partial(process.node.read, query, stale=False, timeout=timeout)
            )
        except (CallFailed, Killed):
            return "failed", None, None
        pages = decode_answer(answer)
        if not isinstance(pages, Pages):  # the history was trimmed meanwhile
            return "failed", None, None
        items = pages.pages[0].items
        return "mismatch", items[0].value.decode() if items else None, decided.revision

    def _note(
        self, operation: Operation, outcome: Outcome, result: str | None, revision: int | None
    ) -> None:
        if outcome in {"ok", "mismatch"}:
            self.answered += 1
            is_write = outcome == "ok" and operation.operation != "get"
            self._last_seen[operation.key] = operation.value if is_write else result
        self._world.history.append(
            Operation(
                operation.process,
                operation.call,
                _ns(self._world.now),
                operation.operation,
                operation.key,
                operation.value,
                operation.expected,
                outcome,
                result,
                operation.node,
                revision,
            )
        )


def _ns(seconds: float) -> int:
    return round(seconds * 1e9)


def _command(operation: Operation) -> Put | Delete | Txn:
    key = operation.key.encode()
    value = None if operation.value is None else operation.value.encode()
    change = Delete(key) if value is None else Put(key, value)
    if operation.operation != "cas":
        return change
    compare = Compare(key, "created", "=", 0)
    if operation.expected is not None:
        compare = Compare(key, "value", "=", operation.expected.encode())
    return Txn((compare,), (change,), (Get(key),))
