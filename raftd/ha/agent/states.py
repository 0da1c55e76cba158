"""The agent's state machine: `after` returns the state that follows an event. It does no IO.

                    ┌──────────────── HELD ◀────────────────────────┐
                    ▼                                               │
    NEW ──────▶ JOINING ─▶ WAITING ─▶ CLAIMING ─▶ STARTING ─▶ RUNNING ◀─▶ RESTARTING
     │           │  ▲ ▲       │                                     │
     ▼           │  │ └─── EVICTING                                 │
    ENDING ◀─────┘  └────── STOPPING ◀──────────────────────────────┘

Each state has one method, which runs until something happens and returns that as an event. Nested
code, such as a wait for systemd, raises the event as an `Interrupt` instead.

Three rules prevent the set from running on two hosts:

* Only CLEARED leads to a start, and it requires all locks of the set.
* Without a hold, only STOPPING and ENDING release a lock, and only when nothing of the set is left.
* In every state except HELD, the set is killed before the lease expires (tenure.py).

If the process is killed or REPLACED, the set keeps running and the lease remains valid. The next
process begins in NEW, and passes through the same states without restarting running units.
"""

from __future__ import annotations

from enum import Enum, auto


class State(Enum):
    """What the agent is doing."""

    NEW = auto()
    """Discovers the set, and recovers the state of the previous process."""
    JOINING = auto()
    """Joins the queue for the lock, unless the host is already in it."""
    WAITING = auto()
    """Waits for the lock as a standby, or keeps it while an administrator has stopped the set."""
    EVICTING = auto()
    """Stops a set that is running without the lock, and stays in the queue."""
    CLAIMING = auto()
    """Has the lock. Waits for the set's other locks, and until this host is eligible."""
    STARTING = auto()
    RUNNING = auto()
    RESTARTING = auto()
    """systemd or an administrator restarts a unit of the set."""
    HELD = auto()
    """Maintenance mode. The agent reports the set's state, but does not start or stop the set."""
    STOPPING = auto()
    """Stops the set, and then leaves the queue."""
    ENDING = auto()
    """Like STOPPING, but the agent then exits. A set in maintenance mode keeps running."""
    ENDED = auto()
    REPLACED = auto()
    """The process re-executes the installed version of the agent, after `systemctl reload`."""


class Event(Enum):
    """Why a state ends. The debug log shows the value unless an `Interrupt` has a message."""

    ADMITTED = "the agent has accepted the set"
    REFUSED = "the set or its settings are not safe"
    JOINED = "this host is in the queue for the lock"
    INTRUDED = "the set is running here without a confirmed lock"
    GRANTED = "this host has the lock, and the set is not stopped"
    CLEARED = "this host is eligible and has all locks, and the start guard is open"
    UP = "all units are running, and no required health check is pending"
    DOWN = "a unit is restarting, which is not a failure yet"
    FAILED = "a unit has failed or stopped"
    HUNG = "the health check has failed"
    CRASHED = "the set is in a crash loop, and another host can run it"
    YIELDED = "another host should run the set, or this host must queue again"
    DISPLACED = "another host has the lock of a unit that runs here"
    LOST = "the lease has expired or was revoked, may expire soon, or must be replaced"
    HOLD_SAVED = "the set is in maintenance mode"
    HOLD_ENDED = "maintenance mode has ended"
    TERMINATED = "systemd is stopping the agent"
    STOPPED = "nothing is left to stop"
    RELOADED = "the process replaces itself, and leaves the set and the lease to its successor"


_QUEUED = {
    Event.HOLD_SAVED: State.HELD,
    Event.LOST: State.STOPPING,
    Event.TERMINATED: State.STOPPING,
    Event.RELOADED: State.REPLACED,
}
_WITH_LOCK = {
    **_QUEUED,
    Event.YIELDED: State.STOPPING,
    Event.DISPLACED: State.STOPPING,
    Event.FAILED: State.STOPPING,
}
_STARTED = {**_WITH_LOCK, Event.HUNG: State.STOPPING, Event.CRASHED: State.STOPPING}

TRANSITIONS: dict[State, dict[Event, State]] = {
    State.NEW: {
        Event.ADMITTED: State.JOINING,
        Event.REFUSED: State.ENDING,
        Event.TERMINATED: State.ENDING,
    },
    State.JOINING: {
        Event.JOINED: State.WAITING,
        Event.HOLD_SAVED: State.HELD,
        Event.INTRUDED: State.EVICTING,
        Event.RELOADED: State.REPLACED,
        Event.REFUSED: State.ENDING,
        Event.TERMINATED: State.ENDING,
    },
    State.WAITING: {**_QUEUED, Event.GRANTED: State.CLAIMING, Event.INTRUDED: State.EVICTING},
    State.EVICTING: {Event.STOPPED: State.JOINING},
    State.CLAIMING: {**_WITH_LOCK, Event.CLEARED: State.STARTING},
    State.STARTING: {**_STARTED, Event.UP: State.RUNNING},
    State.RUNNING: {**_STARTED, Event.DOWN: State.RESTARTING},
    State.RESTARTING: {**_STARTED, Event.UP: State.RUNNING},
    State.HELD: {
        Event.HOLD_ENDED: State.JOINING,
        Event.LOST: State.JOINING,
        Event.RELOADED: State.REPLACED,
        Event.TERMINATED: State.ENDING,
    },
    State.STOPPING: {Event.STOPPED: State.JOINING},
    State.ENDING: {Event.STOPPED: State.ENDED},
}

FAILURES = {Event.FAILED, Event.HUNG, Event.CRASHED}
"""The events after which the host backs off before it starts the set again."""
URGENT = {Event.HUNG, Event.DISPLACED}
"""The events after which the set is killed when its stop time is over, even with a valid lease."""


class Interrupt(Exception):
    """Ends the current state with an event.

    `message` is written to the journal. `reason` is stored in the record of the move, and after a
    failure also in the host's status."""

    def __init__(self, event: Event, message: str = "", reason: str = "") -> None:
        super().__init__(message)
        self.event = event
        self.reason = reason


def after(state: State, event: Event) -> State:
    assert event in TRANSITIONS[state], f"{event} cannot happen in {state}"
    return TRANSITIONS[state][event]
