"""Who should run a unit: `choose`, from the hosts that have its lock or wait for it.

All hosts see the same candidates, so they agree. A host that has the lock but is not chosen gives
it back, and waits again as the last one.
"""

from __future__ import annotations

from binascii import a2b_base64
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any, NamedTuple

UNITS = "raftd/units/"
"""The lock of a unit is called UNITS + its name."""
MOVES = "raftd/moves/"
"""The value of MOVES + unit is the node that should run it next."""
DRAINED = "raftd/drained/"
"""If the key DRAINED + node exists, the node should run no units."""

# The state of a candidate is the value of its key. Any other text says how the set has ended on its
# host a moment ago. An agent of raftd 0.1 takes all but the first two for failures.
WAITS = "waits"
RUNS = "runs"
AILING = "runs, but its check fails"
UNFIT = "its check fails"
HELD = "is held"
HELD_STOPPED = "is held, and stopped"
HELD_SILENT = "is held, and its agent is silent"
"""The state of the hold's own key, which outlasts the agent's."""
# More words follow these.
BROKEN = "is broken: "
BLOCKED = "waits for "
STUCK = "cannot stop "
PART = "is part of "


class Candidate(NamedTuple):
    node: str
    lease: int
    state: str
    since_ms: int

    @property
    def has_failed(self) -> bool:
        return self.state != RUNS and not self.state.startswith((WAITS, HELD, PART))

    @property
    def works(self) -> bool:
        """As far as anybody knows, it runs this very set, or could."""
        return not self.has_failed and not self.state.startswith(PART)


def choose(
    candidates: Iterable[Candidate], wanted: str | None, drained: Collection[str]
) -> Candidate | None:
    """The one who should run the unit. `candidates` begin with the one who has the lock.

    The unit stays where it is, unless it has just ended there, the node is drained, or an
    administrator wants another one. A broken host is tried only if an administrator wants that, or
    if the unit runs nowhere.
    """

    def trouble(each: Candidate) -> int:
        if each.state.startswith(BROKEN):
            return 0 if each.node == wanted else 2
        if each.state == UNFIT or each.state.startswith(PART):
            return 4
        return 0 if each.works else 1 if each.state == AILING else 3

    return min(
        candidates,
        key=lambda each: (trouble(each), each.node in drained, each.node != wanted),
        default=None,
    )


def by_unit(claims: Sequence[Mapping[str, Any]]) -> dict[str, list[Candidate]]:
    """The candidates for each unit, from the answer of io.raftd.Leases.Locks."""
    found: dict[str, list[Candidate]] = {}
    for claim in claims:
        lock = a2b_base64(claim["lock"]).decode(errors="replace")
        if lock.startswith(UNITS):
            state = a2b_base64(claim["process"]).decode(errors="replace")
            candidate = Candidate(claim["node"], claim["lease"], state, claim["since_ms"])
            found.setdefault(lock.removeprefix(UNITS), []).append(candidate)
    return found
