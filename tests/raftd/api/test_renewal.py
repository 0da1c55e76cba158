"""One keep-alive is repeated until it gets a response, which counts from when it was sent."""

from types import SimpleNamespace

import pytest
import trio

from raftd.api.leases.renewal import ATTEMPT_TIMEOUT, Renewal
from raftd.errors import Busy, NoQuorum, OutcomeUnknown, Refused
from raftd.scheduler.future import Future
from raftd.wire.client_messages import KeepAliveResponse

ALIVE = KeepAliveResponse((), ())


@pytest.fixture
def start(scheduler):
    """Return a function that starts a renewal with a tick of 1 s."""

    def start(deadline, error=None):
        run = SimpleNamespace(attempts={}, timeouts=[], roles_changed=trio.lowlevel.ParkingLot())

        def send(timeout):
            attempt = Future.failed(error) if error else Future()
            run.attempts[trio.current_time()] = attempt
            run.timeouts.append(timeout)
            return attempt

        renewal = Renewal(run, send, trio.current_time, 1.0)
        run.outcome = scheduler.in_task(renewal.run, deadline, failures=(Exception,))
        return run

    return start


async def test_silence_causes_ever_rarer_attempts_until_the_deadline(start):
    run = start(40)
    with pytest.raises(NoQuorum, match="timed out"):
        await run.outcome
    assert trio.current_time() == 40
    assert [*run.attempts] == [0, 5, 15, 35]
    assert run.timeouts == [ATTEMPT_TIMEOUT] * 3 + [5]


@pytest.mark.parametrize("sent", [0, 5])
async def test_the_first_response_counts_from_when_its_own_attempt_was_sent(start, sent):
    run = start(40)
    await trio.sleep(6)
    run.attempts[sent].set(ALIVE)
    run.attempts[5 - sent].set(KeepAliveResponse((1,), ()))
    assert await run.outcome == (sent, ALIVE)
    assert trio.current_time() == 6


@pytest.mark.parametrize("kind", [NoQuorum, OutcomeUnknown, Busy])
async def test_an_outage_is_retried_twice_in_a_tick_and_then_reported(start, kind):
    run = start(1.2, kind("the reason"))
    with pytest.raises(NoQuorum, match="the reason"):
        await run.outcome
    assert [*run.attempts] == [0, 0.5, 1]
    assert trio.current_time() == 1.2


async def test_a_refusal_is_final(start):
    run = start(40, Refused("no"))
    with pytest.raises(Refused):
        await run.outcome
    assert trio.current_time() == 0


async def test_only_a_new_leader_or_a_failure_of_the_latest_attempt_causes_an_early_retry(start):
    run = start(40)
    await trio.sleep(1)
    run.roles_changed.unpark_all()
    await trio.sleep(1)
    run.attempts[0].fail(NoQuorum("too late"))
    await trio.sleep(1)
    run.attempts[1].fail(NoQuorum("no leader"))
    await trio.sleep(6)
    assert [*run.attempts] == [0, 1, 3.5, 8.5]
