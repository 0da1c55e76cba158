"""What a leader knows about the time of leases. `until` is what their holders were promised."""

from __future__ import annotations

import msgspec

from raftd.node.requests.lease_times import LeaseTimes
from raftd.state_machine.kv.queries import Lease, LeasesFound

SHORT = Lease(1, 1, 10_000, 0, "", "n1", 0)
LONG = Lease(2, 2, 1_000_000, 400_000, "", "n1", 0)


def found(*leases: Lease, index: int = 9) -> LeasesFound:
    return LeasesFound(leases, index)


def counting(*leases: Lease, start: float = 100.0) -> LeaseTimes:
    """A leader that has had its first look at `start`."""
    times = LeaseTimes(3, start)
    times.learn(found(*leases), start)
    assert not times.overdue(start)
    return times


def first_overdue(times: LeaseTimes, now: float) -> tuple[float, list[Lease]]:
    """Look every second."""
    while not (leases := times.overdue(now)):
        now += 1.0
    return now, leases


def test_a_lease_is_overdue_only_after_its_ttl_and_all_margins() -> None:
    """The leader's clock may be 1 % fast, and the keep-alive was on its way for a second."""
    times = counting(SHORT)
    times.renew([1], 100.95)
    assert first_overdue(times, 101.0) == (113.0, [SHORT])
    times = counting(SHORT)
    times.renew([1], 100.85)
    assert first_overdue(times, 101.0) == (112.0, [SHORT])


def test_after_a_freeze_every_short_lease_gets_its_full_ttl_again() -> None:
    """Keep-alives may wait in the sockets."""
    times = counting(SHORT, LONG)
    assert first_overdue(times, 105.0) == (117.0, [SHORT])
    assert not times.overdue(2000.0), "it ends nothing at this look"
    assert times.overdue(2001.0) == [LONG], "the time of a long lease goes on"


def test_an_id_that_is_used_again_gets_its_full_time() -> None:
    times = counting(SHORT)
    for second in range(101, 110):
        assert not times.overdue(second)
    times.learn(found(msgspec.structs.replace(SHORT, granted=20)), 110.0)
    now, _ = first_overdue(times, 110.0)
    assert now == 122.0


def test_a_closed_lease_is_not_kept_alive() -> None:
    times = counting(SHORT)
    times.learn(found(msgspec.structs.replace(SHORT, closed="why")), 101.0)
    times.renew([1], 105.0)
    assert not times.is_alive(1)
    now, _ = first_overdue(times, 101.0)
    assert now == 112.0


def test_an_expiry_is_proposed_once_and_the_lease_is_not_alive_meanwhile() -> None:
    times = counting(SHORT)
    assert times.is_alive(1)
    now, leases = first_overdue(times, 101.0)
    times.ending(leases, 10)
    assert not times.is_alive(1)
    assert times.end_index([1, 7]) == 10
    assert not times.overdue(now + 1)
    times.learn(found(SHORT, index=9), now + 1)
    assert not times.overdue(now + 2)
    times.learn(found(SHORT, index=10), now + 2)
    assert times.overdue(now + 3) == [SHORT], "it had too many keys for one entry"


def test_the_age_of_a_long_lease_goes_on_in_the_next_term() -> None:
    times = counting(SHORT, LONG)
    assert not times.ages(100.5)
    assert times.ages(160.0) == [(LONG, 460_000)]
    assert not times.ages(161.0)
    times.renew([2], 165.0)
    assert times.ages(220.0) == [(LONG, 55_000)]


def test_ages_are_written_often_early_in_a_term_and_later_once_a_minute() -> None:
    times = counting(LONG)
    written = [second for second in range(1, 1000) if times.ages(100.0 + second)]
    assert written[:8] == [1, 2, 3, 4, 5, 7, 9, 12]
    assert written[-1] - written[-2] == 60


def test_a_keep_alive_before_the_first_check_resets_the_age_of_a_long_lease() -> None:
    """The state may still have its old age at that look."""
    times = LeaseTimes(3, 100.0)
    times.renew([2], 100.0)
    times.learn(found(LONG), 101.0)
    assert times.ages(160.0) == [(LONG, 60_000)]


BRIEF = Lease(3, 3, 1500, 0, "", "n1", 0)


def test_a_freeze_under_two_seconds_does_not_expire_an_even_shorter_lease() -> None:
    times = counting(BRIEF)
    assert not times.overdue(101.9), "its keep-alives wait in the sockets"


def test_leases_expire_although_every_check_is_late() -> None:
    times = counting(BRIEF, SHORT)
    ends = {each.id: 0.0 for each in (BRIEF, SHORT)}
    for look in range(1, 50):
        for lease in times.overdue(100 + look / 4):
            ends[lease.id] = ends[lease.id] or look / 4
    assert ends == {BRIEF.id: 4.5, SHORT.id: 11.25}


def test_one_short_lease_does_not_cause_frequent_reads_of_thousands_of_leases() -> None:
    assert counting(BRIEF, SHORT).may_learn(100.1)
    times = counting(BRIEF, *(msgspec.structs.replace(SHORT, id=id_) for id_ in range(10, 3000)))
    assert not times.may_learn(100.9)
    assert times.may_learn(101.0)


def test_a_pause_under_two_seconds_is_discounted_only_where_it_spans_two_ticks() -> None:
    times = counting(BRIEF, LONG)
    times.renew([BRIEF.id], 101.4)
    assert not times.overdue(101.5)
    assert times.age_ms(BRIEF.id, BRIEF.granted, 102.0) == 500, "no renewal lies in the future"
    assert times.age_ms(LONG.id, LONG.granted, 102.0) == LONG.age_ms + 2000


def test_a_new_short_lease_expires_before_the_leases_that_were_known() -> None:
    times = counting(LONG)
    assert not times.overdue(101.0)
    times.learn(found(SHORT, LONG), 101.0)
    assert first_overdue(times, 102.0) == (113.0, [SHORT])


def test_only_a_short_lease_with_an_assigned_id_is_alive_without_a_lookup() -> None:
    chosen = msgspec.structs.replace(SHORT, id=7)
    direct = msgspec.structs.replace(SHORT, id=8, granted=8, direct=True)
    times = counting(SHORT, LONG, chosen, direct)
    assert [id_ for id_ in range(10) if times.is_alive(id_)] == [SHORT.id]
    assert first_overdue(times, 101.0) == (112.0, [SHORT, chosen])


def test_the_times_of_leases_that_have_ended_or_never_existed_are_dropped() -> None:
    times = counting(SHORT, LONG)
    times.renew([99], 101.0)
    times.learn(found(LONG), 102.0)
    assert [*times._renewed] == [LONG.id]
