"""What state machines do and what clients are told, over all nodes: it rests on what is committed.

state machine safety   nobody applies other entries than others, in another order, with other
                       results, or before they are on its own disk
snapshot               holds the same state, at the same index, on every node
acknowledged is kept   what a client was told is what was applied
results are kept       a state has the result of each of its commands for which a member still waits
no stale read          a read sees whatever any client knew when it was asked (tests/simulation/
                       clients.py compares with `read_floor`)
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from raftd.state_machine.state_machine import Committed
from tests.simulation.checks.checker import Checker
from tests.simulation.simulator.violation import Violation

if TYPE_CHECKING:
    from tests.simulation.simulator.machine import Machine
    from tests.simulation.simulator.process import Process


class Outcomes:
    """`read_floor`: the index of the newest state that some client knows of."""

    def __init__(self, checker: Checker) -> None:
        self._committed = checker.committed
        self._applied: list[tuple[int, bytes, bytes | None]] = []
        """Term, result and command of each entry."""
        self._contents: dict[int, tuple[int, int]] = {}
        self._indexes: dict[bytes, int] = {}
        """Of the applied commands, by their ids."""
        self._members: tuple[str, ...] = ()
        """Empty until they are changed."""
        self.read_floor = 0

    def applied(
        self, process: Process, entries: Sequence[Committed], results: Sequence[bytes]
    ) -> None:
        """Without entries: see `copied`."""
        for entry, result in zip(entries, results, strict=True):
            index, term = entry.index, entry.term
            if index > len(self._committed) or self._committed[index - 1] != term:
                raise Violation(
                    "state machine safety",
                    f"{process.name} applies entry {index} of term {term}, which is not committed",
                )
            if not process.host.durable.log.has(index, term):
                raise Violation(
                    "state machine safety",
                    f"{process.name} applies entry {index} of term {term}, not saved here yet",
                )
            if index > len(self._applied):
                self._applied.append((term, result, entry.body))
                self._indexes[entry.id] = index
                self._members = entry.members or self._members
            elif self._applied[index - 1] != (term, result, entry.body):
                raise Violation(
                    "state machine safety",
                    f"{process.name} applies entry {index} with another result than others",
                )
        if not entries:
            self.copied(process.name, process.machine)
        for other in process.world.up:
            if other.name in self._members or not self._members:
                self._check_results(process, other)

    def _check_results(self, process: Process, waiting: Process) -> None:
        """A snapshot of this state might be all that `waiting` ever hears of its writes."""
        machine, indexes = process.machine, self._indexes
        done = [each for each in waiting.node.writes._sent if each in indexes]
        kept = machine.answers(waiting.name) if done else {}
        for each in done:
            index = indexes[each]
            if index <= machine.last_applied and kept.get(each) != self._applied[index - 1][1]:
                raise Violation(
                    "results are kept",
                    f"{waiting.name} waits for the result of entry {index}, which the state of"
                    f" {process.name} at {machine.last_applied} does not have",
                )

    def copied(self, name: str, machine: Machine) -> None:
        """The state has come from a snapshot, or goes into one."""
        index, content = machine.last_applied, machine.content()
        if self._contents.setdefault(index, content) != content:
            raise Violation("snapshot", f"{name} has another state than others at {index}")

    # ---- clients

    def acknowledged(self, command: bytes, index: int, result: bytes) -> None:
        """A client was told that its command is the entry there, and what it did."""
        if index > len(self._applied) or self._applied[index - 1][1:] != (result, command):
            raise Violation("acknowledged is kept", f"entry {index} is not what a client was told")
        self.seen(index)

    def seen(self, index: int) -> None:
        """A client knows of the state at `index`."""
        self.read_floor = max(self.read_floor, index)
