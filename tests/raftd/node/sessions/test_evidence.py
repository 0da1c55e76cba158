"""The silences and final ages of leases, as voters remember them and the leader combines them."""

from functools import partial

from raftd.node.sessions.evidence import MAX_GAP, Evidence, silence_in
from raftd.wire.client_messages import SessionsRequest, SessionsResponse

response = partial(SessionsResponse, ((), ()), 1)
STEADY = response(ages_ms=(20_000,), heard_ms=(20_000,), silences_ms=(9000,))


def test_a_restart_does_not_end_a_silence():
    restarted = response(ages_ms=(-11_000,), heard_ms=(None,), uptime_ms=200, silences_ms=(0,))
    assert silence_in([STEADY, restarted], 0, 800) == 9000


def test_a_renewal_at_one_voter_limits_the_silence():
    def renewed(age_ms):
        return response(ages_ms=(age_ms,), heard_ms=(age_ms,), silences_ms=(0,))

    assert silence_in([STEADY, renewed(-10_000)], 0, 800) == 0
    assert silence_in([STEADY, renewed(1000)], 0, 800) == 1000


def test_a_silence_that_nobody_remembers_is_as_long_as_all_voters_have_watched():
    def restarted(uptime_ms):
        return response(heard_ms=(None,), uptime_ms=uptime_ms, silences_ms=(0,))

    assert silence_in([restarted(300), restarted(5000)], 0, 800) == 300


def test_a_silence_keeps_growing_except_across_a_long_gap():
    evidence = Evidence()
    evidence.record(SessionsRequest("list", 1, silences_ms=((7, 500),)), 100)
    assert evidence.silence_ms(7, 100 + MAX_GAP) == 500 + 1000 * MAX_GAP
    assert evidence.silence_ms(7, 101 + MAX_GAP) == 500
    evidence.record(SessionsRequest("list", 1, silences_ms=((7, 0),)), 101)
    assert evidence.silence_ms(7, 102) == 0


def test_a_final_age_only_grows_until_its_lease_is_gone():
    evidence = Evidence()
    for age_ms in (500, -9000):
        evidence.record(SessionsRequest("list", 1, final_ages_ms=((7, age_ms),)), 100)
    evidence.keep_only({7})
    assert evidence.final_age_ms(7, 120) == 20_500
    evidence.keep_only({8})
    assert evidence.final_age_ms(7, 120) is None
