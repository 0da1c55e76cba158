"""What a node's disk gives back at a start, against what it had promised (`Node.durable`)."""

from __future__ import annotations

from raftd.raft.log import Log
from raftd.raft.persistent import HardState, Recovered, SnapshotMetadata
from tests.simulation.checks.shadow import ShadowLog, terms_of
from tests.simulation.simulator.host import Host
from tests.simulation.simulator.violation import Violation


def check_recovered(host: Host, recovered: Recovered) -> None:
    """Everything promised is there, and nothing else than what was on its way to the disk."""
    durable = host.durable
    states = [durable.hard_state, *(each.hard_state for each in durable.attempts)]
    if recovered.hard_state not in states:
        raise Violation(
            "durable state",
            f"{host.name} comes back with {_state(recovered.hard_state)}, but its disk had promised"
            f" to keep {_state(durable.hard_state)}",
        )
    found = recovered.last_index, terms_of(recovered)
    snapshot = recovered.snapshot
    index = snapshot.last_included_index
    for log, newest in _possible(host):
        if newest.last_included_index == index and log.above(index) == found:
            return
    promised = durable.log
    raise Violation(
        "durable state",
        f"{host.name} comes back with a snapshot up to {index} and entries up to"
        f" {recovered.last_index} of term {found[1][-1] if found[1] else 0}, but its disk had"
        f" promised to keep a snapshot up to {durable.snapshot.last_included_index} and entries up"
        f" to {promised.last_index} of term {promised.last_term}",
    )


def check_covered(host: Host, recovered: Recovered, committed: list[int]) -> None:
    """The entries that both the log and the snapshot have are the committed ones. `committed` has
    the terms of these from index 1 on."""
    log = Log(recovered.base_index, recovered.base_term, recovered.last_index, recovered.term_runs)
    for index in range(log.first_index, recovered.snapshot.last_included_index + 1):
        if log.term(index) != committed[index - 1]:
            raise Violation(
                "durable state",
                f"{host.name} comes back with entry {index} of term {log.term(index)} in front of"
                f" its snapshot, but one of term {committed[index - 1]} was committed",
            )


def _possible(host: Host) -> list[tuple[ShadowLog, SnapshotMetadata]]:
    """Every state that the disk may be in, with what was under way done or not done."""
    durable = host.durable
    found = [(durable.log, durable.snapshot)]
    for attempt in durable.attempts:
        for log, snapshot in list(found):
            changed = log.copy()
            if attempt.snapshot is not None:
                if attempt.snapshot.last_included_index <= snapshot.last_included_index:
                    continue
                changed.install(attempt.snapshot)
                found.append((changed, attempt.snapshot))
            elif attempt.entries:
                changed.put(attempt.entries)
                found.append((changed, snapshot))
    return found


def _state(state: HardState) -> str:
    return f"term {state.current_term}, vote {state.voted_for}"
