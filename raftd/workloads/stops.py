"""`Stop`: an administrator's request that no host runs a set (`raftctl units stop`).

    raftd/stops/UNIT   `Stop`, as a JSON object

The key has no lease, so the request outlasts all agents. Its existence alone keeps the set stopped,
even if its value is invalid. raftd.ha.agent.stop_request is the agents' side of the protocol.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import NamedTuple

from raftd.workloads import stored_json
from raftd.workloads.services import Candidate
from raftd.workloads.status import QueueStatus


class Stop(NamedTuple):
    by: str = "an unknown user"
    """The user and the node on which the command was run, as in "alice@node1"."""
    time_ms: int = 0
    """When the stop was requested, by the clock of that node's host."""
    confirmed: bool = False
    """A host has seen this request while it had the lock and did not run the set, or no host had
    the lock. From then on, every holder sees the request before it could start the set."""

    def is_in_effect(self, holder: Candidate | None) -> bool:
        """Return whether the set is known to be stopped. A `holder` of the lock can contradict the
        confirmation, because its agent may be from raftd 0.7, or may have found the set running."""
        if holder is None:
            return self.confirmed
        status = holder.status
        is_active = status.is_running or status.is_held or status is QueueStatus.STUCK
        return self.confirmed and not is_active


def encode(stop: Stop) -> str:
    return json.dumps(stop._asdict())


def decode(value: str | bytes) -> Stop:
    return stored_json.decode(Stop(), value)


def decode_all(values: Mapping[str, str]) -> dict[str, Stop]:
    """Parse the requests, whose keys are the names of their units."""
    return {unit: decode(value) for unit, value in values.items() if unit}
