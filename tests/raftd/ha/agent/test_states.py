"""Properties of all paths through the agent's state machine."""

from __future__ import annotations

from raftd.ha.agent.states import TRANSITIONS, Event, State


def reachable(state, *, without=()):
    seen, found = set(), {state}
    while found:
        rows = [TRANSITIONS.get(each, {}) for each in found]
        found = {row[event] for row in rows for event in row if event not in without} - seen
        seen |= found
    return seen


def test_every_state_can_be_reached_and_can_end():
    assert reachable(State.NEW) == set(State) - {State.NEW}
    assert all(State.ENDED in reachable(each) for each in TRANSITIONS)


def test_a_start_needs_the_locks_and_the_next_wait_needs_a_stop_or_a_hold():
    for needed in (Event.JOINED, Event.GRANTED, Event.CLEARED):
        assert State.STARTING not in reachable(State.NEW, without={needed})
    after_start = reachable(State.STARTING, without={Event.STOPPED, Event.HOLD_SAVED})
    assert after_start == {State.RUNNING, State.RESTARTING, State.STOPPING, State.REPLACED}
