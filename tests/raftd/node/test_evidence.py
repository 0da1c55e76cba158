"""The silence of a lease, as the leader calculates it from the voters' responses."""

from functools import partial

from raftd.node.sessions.evidence import silence_in
from raftd.wire.client_messages import SessionsResponse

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
