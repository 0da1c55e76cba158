"""The safety state of an agent, and the one table of its transitions. This module does no IO.

`Position` consists of three small state machines, and `after` applies an event to it:

    Claim     Does this host have a lease, and does that lease have the lock?
    Run       Can the set have processes here, and may its units start?
    Enforcer  What stops the set when the lease expires?

An event changes each machine that lists it. If a machine lists an event, but not for its current
state, the event is a programming error. tenure.py performs the IO that belongs to each event.
"""

from __future__ import annotations

from enum import Enum, auto
from typing import NamedTuple, cast


class Claim(Enum):
    NO_LEASE = auto()
    INHERITED = auto()
    """The previous process has left a lease, which this process can resume."""
    ABANDONED = auto()
    """The lease is no longer used. It must be revoked before the host queues again."""
    QUEUED = auto()
    LOCKED = auto()
    """The lease has been granted the lock. It is valid only until the tenure's deadline."""


class Run(Enum):
    """In every state except STOPPED, the set has a deadline."""

    STOPPED = auto()
    """The set has no processes here, and the start guard is closed."""
    PERMITTED = auto()
    """The start guard is open."""
    UNCONFIRMED = auto()
    """The guard is still open, but the lock is in doubt. Only a renewal prevents a stop."""
    SUSPENDED = auto()
    """The deadline of a set of addresses has passed. The guard is closed and the addresses are
    withdrawn, but their units keep running. A renewal is not enough to leave this state."""
    FORBIDDEN = auto()
    """The guard is closed, but the set can still have processes."""


class Enforcer(Enum):
    AGENT = auto()
    """The agent stops the set, and kills it before the deadline."""
    WATCHDOG = auto()
    """In addition, the watchdog resets the host unless the set has stopped in time."""
    NOBODY = auto()
    """In maintenance mode, the lease of the hold keeps the lock, so no deadline applies."""


class TenureEvent(Enum):
    JOINED = auto()
    """The host has a place in the queue."""
    GRANTED = auto()
    RELEASED = auto()
    """The lease was given up, or could not be resumed."""
    REVOKED = auto()
    RENEWED = auto()
    """The lease has the lock, and a new deadline."""
    PERMITTED = auto()
    UNCONFIRMED = auto()
    """The set may be running without the lock."""
    SUSPENDED = auto()
    RESUMED = auto()
    """The node has confirmed that a suspended lease still has all its locks."""
    FORBIDDEN = auto()
    STOPPED = auto()
    ARMED = auto()
    HOLD_BEGUN = auto()
    HOLD_ENDED = auto()


State = Claim | Run | Enforcer

_ALWAYS = {TenureEvent.PERMITTED: Run.PERMITTED, TenureEvent.STOPPED: Run.STOPPED}
_OPEN = {
    **_ALWAYS,
    TenureEvent.RENEWED: Run.PERMITTED,
    TenureEvent.UNCONFIRMED: Run.UNCONFIRMED,
    TenureEvent.FORBIDDEN: Run.FORBIDDEN,
}
_NEED_LOCK = {TenureEvent.RENEWED, TenureEvent.ARMED, TenureEvent.SUSPENDED, TenureEvent.RESUMED}

TRANSITIONS: dict[State, dict[TenureEvent, State]] = {
    Claim.NO_LEASE: {TenureEvent.JOINED: Claim.QUEUED, TenureEvent.RELEASED: Claim.NO_LEASE},
    Claim.INHERITED: {TenureEvent.JOINED: Claim.QUEUED, TenureEvent.RELEASED: Claim.ABANDONED},
    Claim.ABANDONED: {TenureEvent.REVOKED: Claim.NO_LEASE, TenureEvent.RELEASED: Claim.ABANDONED},
    Claim.QUEUED: {TenureEvent.GRANTED: Claim.LOCKED, TenureEvent.RELEASED: Claim.ABANDONED},
    Claim.LOCKED: {TenureEvent.GRANTED: Claim.LOCKED, TenureEvent.RELEASED: Claim.ABANDONED},
    Run.STOPPED: {
        **_ALWAYS,
        TenureEvent.UNCONFIRMED: Run.FORBIDDEN,
        TenureEvent.FORBIDDEN: Run.STOPPED,
    },
    Run.PERMITTED: {**_OPEN, TenureEvent.SUSPENDED: Run.SUSPENDED},
    Run.UNCONFIRMED: {**_OPEN},
    Run.SUSPENDED: {
        **_ALWAYS,
        TenureEvent.RESUMED: Run.PERMITTED,
        TenureEvent.UNCONFIRMED: Run.FORBIDDEN,
        TenureEvent.FORBIDDEN: Run.FORBIDDEN,
    },
    Run.FORBIDDEN: {
        **_ALWAYS,
        TenureEvent.RENEWED: Run.FORBIDDEN,
        TenureEvent.UNCONFIRMED: Run.FORBIDDEN,
        TenureEvent.FORBIDDEN: Run.FORBIDDEN,
    },
    Enforcer.AGENT: {
        TenureEvent.ARMED: Enforcer.WATCHDOG,
        TenureEvent.STOPPED: Enforcer.AGENT,
        TenureEvent.HOLD_BEGUN: Enforcer.NOBODY,
        TenureEvent.HOLD_ENDED: Enforcer.AGENT,
    },
    Enforcer.WATCHDOG: {
        TenureEvent.STOPPED: Enforcer.AGENT,
        TenureEvent.HOLD_BEGUN: Enforcer.NOBODY,
        TenureEvent.HOLD_ENDED: Enforcer.WATCHDOG,
    },
    Enforcer.NOBODY: {
        TenureEvent.STOPPED: Enforcer.NOBODY,
        TenureEvent.HOLD_BEGUN: Enforcer.NOBODY,
        TenureEvent.HOLD_ENDED: Enforcer.AGENT,
    },
}


class Position(NamedTuple):
    claim: Claim
    run: Run
    enforcer: Enforcer

    @property
    def is_guard_open(self) -> bool:
        return self.run in {Run.PERMITTED, Run.UNCONFIRMED}


def allows(position: Position, change: TenureEvent) -> bool:
    """Return whether the change is possible. This has the rules that span several machines."""
    has_lock = position.claim is Claim.LOCKED
    if change in _NEED_LOCK and not has_lock:
        return False
    if change is TenureEvent.SUSPENDED and position.enforcer is not Enforcer.AGENT:
        return False
    if change is TenureEvent.PERMITTED and not (has_lock or position.enforcer is Enforcer.NOBODY):
        return False
    affected_states = [state for state in position if change in _LISTED[type(state)]]
    return all(change in TRANSITIONS[state] for state in affected_states)


def after(position: Position, change: TenureEvent) -> Position:
    """Return the position after a change. A machine that does not list it keeps its state."""
    assert allows(position, change), f"{change} cannot happen in {position}"
    claim, run, enforcer = (TRANSITIONS[state].get(change, state) for state in position)
    return Position(cast("Claim", claim), cast("Run", run), cast("Enforcer", enforcer))


_LISTED: dict[type, set[TenureEvent]] = {
    machine: {change for state in machine for change in TRANSITIONS[state]}
    for machine in (Claim, Run, Enforcer)
}
"""The changes that each machine lists for any of its states."""
