"""Clients that work on a few keys through random nodes, and record what they did and saw.

Every value is written only once, so a read shows which write it has seen.
"""

from __future__ import annotations

import random
import threading
from collections import Counter
from collections.abc import Sequence
from types import TracebackType
from typing import Self

from tests.support.daemons.client import Client, NoConnection
from tests.support.daemons.cluster import Cluster
from tests.support.daemons.node import Node
from tests.support.history import Kind, Operation, Recorder
from tests.support.linearizability import check
from tests.support.stalls.timeouts import is_timeout
from tests.support.waiting import wait_until

OPERATION_TIMEOUT_MS = 1_000
ANSWER_TIMEOUT_S = 1.0
"""In addition to the timeout of a call. A stopped process costs a client this much time."""
MIXED: Sequence[Kind] = ("get", "get", "get", "put", "put", "put", "cas", "cas", "delete")
WRITES: Sequence[Kind] = ("put",)


class Load:
    """Runs `clients` threads until the end of the `with` block."""

    def __init__(
        self,
        nodes: Sequence[Node],
        *,
        clients: int = 10,
        keys: int = 4,
        kinds: Sequence[Kind] = MIXED,
        pause_s: float = 0.02,
        recorder: Recorder | None = None,
        seed: int = 0,
        prefix: str = "",
    ) -> None:
        """`nodes` are where the clients send their calls. The list may change, but not be empty.
        `keys` is the number of keys that all clients share. With 0, each operation has its own key.

        `pause_s` is the longest pause of a client between two operations, so that the daemons get
        processor time.
        """
        self.recorder = recorder or Recorder()
        self._nodes = nodes
        self._prefix = prefix
        self._keys = [f"{prefix}key{number}" for number in range(keys)]
        self._kinds = kinds
        self._pause_s = pause_s
        self._seed = seed
        self._done = threading.Event()
        self._errors: list[Exception] = []
        self._acknowledged = 0
        self._threads = [
            threading.Thread(target=self._run, args=(seed * 1000 + number,), name=f"client{number}")
            for number in range(clients)
        ]

    def __enter__(self) -> Self:
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self._done.set()
        for thread in self._threads:
            thread.join()
        if error is None and self._errors:
            raise self._errors[0]
        if error is not None and is_timeout(error):
            # The test may be repeated, and will not reach its own check of this history.
            assert not self._errors, self._errors
            assert_linearizable(self.recorder.operations())

    def wait_for_acknowledged(self, more: int) -> None:
        """Wait until `more` further operations have succeeded, so that faults hit a working
        cluster."""
        goal = self._acknowledged + more

        def reached() -> bool:
            if self._errors:
                raise self._errors[0]
            return self._acknowledged >= goal

        wait_until(reached, f"{more} more operations are done")

    def _run(self, process: int) -> None:
        dice = random.Random(process)
        connections: dict[str, Client] = {}
        believed: dict[str, str | None] = {}
        try:
            number = 0
            while not self._done.wait(dice.random() * self._pause_s):
                number += 1
                own = f"{self._prefix}{process}.{number}"
                key = dice.choice(self._keys) if self._keys else own
                plan = self._plan(process, number, key, believed.get(key), dice)
                node = dice.choice(self._nodes)
                client = _connected(connections, node)
                if client is None:
                    continue
                finished = client.perform(plan, OPERATION_TIMEOUT_MS)
                self.recorder.add(finished)
                if finished.outcome in {"ok", "mismatch"}:
                    self._acknowledged += 1
                    seen = finished.operation == "get" or finished.outcome == "mismatch"
                    believed[key] = finished.result if seen else finished.value
                else:
                    connections.pop(node.name).close()
        except Exception as error:  # the test's own thread raises it
            self._errors.append(error)
        finally:
            for client in connections.values():
                client.close()

    def _plan(
        self, process: int, number: int, key: str, believed: str | None, dice: random.Random
    ) -> Operation:
        kind = dice.choice(self._kinds)
        value = f"{process}.{number}" if kind in {"put", "cas"} else None
        expected = believed if kind == "cas" else None
        return Operation(process, 0, 0, kind, key, value, expected)


def _connected(connections: dict[str, Client], node: Node) -> Client | None:
    """An old or new connection to `node`, or None if it cannot be reached."""
    if node.name not in connections:
        try:
            connections[node.name] = node.client(ANSWER_TIMEOUT_S)
        except NoConnection:
            return None
    return connections[node.name]


def assert_linearizable(operations: Sequence[Operation]) -> None:
    """Fails with a description of the first impossible result."""
    illegal = check(operations)
    assert illegal is None, illegal.explanation if illegal else ""


def read_back(node: Node, keys: Sequence[str], recorder: Recorder) -> dict[str, str | None]:
    """Read each key once at `node`, linearizably. The reads are added to the history."""
    values = {}
    for key in keys:

        def done(key: str = key) -> Operation | None:
            try:
                with node.client() as client:
                    operation = client.perform(Operation(-1, 0, 0, "get", key), 2000)
            except NoConnection:
                return None
            return operation if operation.outcome == "ok" else None

        operation = wait_until(done, f"{node.name} reads {key}")
        assert operation is not None
        recorder.add(operation)
        values[key] = operation.result
    return values


def assert_all_there(cluster: Cluster, operations: Sequence[Operation]) -> None:
    """For puts that had a key each: what was acknowledged is on every node, what failed on none.

    And all nodes have the same, down to the revisions. Waits until they have converged.
    """
    cluster.wait_until_converged()
    states = {}
    for node in cluster:
        with node.client() as client:
            states[node.name] = client.items(stale=True)
    first = states[next(iter(states))]
    for name, state in states.items():
        assert state == first, f"{name} has another state than {next(iter(states))}"
    for each in operations:
        value = first.get(each.key, (None, 0))[0]
        if each.outcome == "ok":
            assert value == each.value, f"lost: {each}"
        elif each.outcome == "failed":
            assert value is None, f"said to have failed, but was done: {each}"


def assert_same_state(cluster: Cluster) -> None:
    """Every node has the same keys, values and revisions."""
    assert_all_there(cluster, [])


def summary(operations: Sequence[Operation]) -> str:
    """How many operations came to which end, on one line."""
    counted = Counter(each.outcome for each in operations)
    return f"{len(operations)} operations: " + ", ".join(
        f"{number} {outcome}" for outcome, number in counted.most_common()
    )
