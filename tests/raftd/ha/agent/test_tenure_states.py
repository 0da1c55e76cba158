"""Invariants of the agent's safety state, checked on every position that the table can reach."""

import pytest

from raftd.ha.agent.tenure_states import Claim, Enforcer, Position, Run, TenureEvent, after, allows

FRESH = Position(Claim.NO_LEASE, Run.STOPPED, Enforcer.AGENT)


def steps(*, without=()):
    """Yield each reachable transition as (before, change, after)."""
    seen, found = {FRESH}, [FRESH]
    for position in found:
        for change in TenureEvent:
            if change not in without and allows(position, change):
                yield position, change, (new := after(position, change))
                if new not in seen:
                    seen.add(new)
                    found.append(new)


def test_every_change_and_every_state_of_one_process_is_reachable():
    assert {change for _, change, _ in steps()} == set(TenureEvent)
    reached = {state for *_, new in steps() for state in new}
    assert reached == {*Claim, *Run, *Enforcer} - {Claim.INHERITED}


def test_the_guard_never_opens_without_the_lock_or_a_hold():
    assert not any(
        new.is_guard_open
        for *_, new in steps(without={TenureEvent.GRANTED, TenureEvent.HOLD_BEGUN})
    )
    for old, _, new in steps():
        if new.is_guard_open and not old.is_guard_open:
            assert old.claim is Claim.LOCKED or old.enforcer is Enforcer.NOBODY


def test_only_a_confirmed_stop_ends_the_deadline_and_only_that_or_a_hold_ends_the_fence():
    for old, change, new in steps():
        if old.run is not Run.STOPPED and new.run is Run.STOPPED:
            assert change is TenureEvent.STOPPED
        if old.enforcer is Enforcer.WATCHDOG and new.enforcer is not Enforcer.WATCHDOG:
            assert change in {TenureEvent.STOPPED, TenureEvent.HOLD_BEGUN}


def test_a_released_lease_is_revoked_before_the_next_one():
    for old, change, _ in steps(without={TenureEvent.REVOKED}):
        assert (old.claim, change) != (Claim.ABANDONED, TenureEvent.JOINED)


def test_an_unlisted_change_is_a_programming_error():
    with pytest.raises(AssertionError, match="cannot happen"):
        after(FRESH, TenureEvent.PERMITTED)
