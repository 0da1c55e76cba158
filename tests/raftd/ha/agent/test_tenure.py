"""`Tenure` keeps the deadline, the start guard and the fence in /run in line with the lease."""

import math
from types import SimpleNamespace

import pytest

from raftd.errors import EXPIRED, LeaseLost, NoQuorum
from raftd.ha.agent.queue import TIMEOUT_S
from raftd.ha.agent.tenure import STEP_S, Loss, Tenure
from raftd.ha.base.background import Background
from raftd.ha.local.host import WATCHDOG_S
from raftd.ha.local.settings import Settings
from tests.raftd.ha.agent.elections_host import ADDRESS, UNIT, FakeFiles, FakeWorker
from tests.raftd.ha.agent.steps import CHECK, FAST, FENCED, SLOW, USUAL

HOLD = 77


class Place:
    """A session whose deadline, lock and loss the test controls."""

    is_direct = True

    def __init__(self, lease, until):
        self.lease = lease
        self.until = until
        self.token = 0
        self.reserve = None
        self.lost = ""
        self.is_released = False

    def confirm(self):
        if self.lost:
            raise LeaseLost(self.lease, self.lost)
        return self.until

    def wait_for_lock(self, _seconds):
        return bool(self.token)

    def extend_deadline(self, until):
        self.until = max(self.until, until)

    def set_reserve(self, seconds):
        self.reserve = seconds

    def inherit(self, token):
        self.token = token

    def abandon(self, reason):
        self.lost = reason

    def release(self):
        self.is_released = True


class Surroundings:
    """The queue, the host and the files of a tenure."""

    unit = UNIT

    def __init__(self):
        self.time = 100.0
        self.error = None
        """What the calls to the node raise."""
        self.leases = 0
        self.revoked = []
        self.watchdog_s = None
        self.lines = []
        self.etc = Background(self.now, FakeWorker())
        self.files = FakeFiles(SimpleNamespace(elected=UNIT, agent=None, process=None, delay=float))
        self.files.has_watchdog_daemon = lambda: True
        self.log = self.report_status = self.lines.append

    def new_process(self, margins=USUAL, units=(UNIT,), check=None):
        tenure = Tenure(Settings(margins, check), self, self, self.files)
        tenure.update_members(units)
        return tenure

    def holder(self, *arguments, **options):
        """Return the tenure of a running set."""
        tenure = self.new_process(*arguments, **options)
        tenure.join("").token = 5
        tenure.renew()
        tenure.arm()
        tenure.open_guard()
        return tenure

    @property
    def saved(self):
        """The deadline, whether the guard is open, and the fence's deadline."""
        return self.files.load_lease().until, self.files.permits(), self.files.fence

    def join(self, _state, lease, margins):
        self._call()
        self.leases += lease is None
        return Place(lease or self.leases, self.time + margins.ttl_s)

    def revoke(self, lease):
        self._call()
        self.revoked.append(lease)

    def extend(self, place):
        self._call()
        place.until += 10

    def _call(self):
        if self.error:
            raise self.error

    def now(self):
        return self.time

    def pause(self, seconds):
        self.time += seconds
        return False

    def feed(self, watchdog_s, **_):
        self.watchdog_s = watchdog_s

    def debug(self, _line):
        pass


@pytest.fixture
def host():
    return Surroundings()


# ---- the lease


def test_only_a_host_with_the_lock_and_an_open_guard_saves_a_deadline(host):
    tenure = host.new_process(FENCED)
    place = tenure.join("")
    assert (host.files.load_lease(), place.reserve) == ((1, None, FENCED), FENCED.term_s)
    assert (tenure.renew(), tenure.has_lock, tenure.arm()) == (None, False, False)
    place.token = 5
    assert (tenure.renew(), tenure.has_lock, host.saved) == (None, True, (None, False, None))
    assert tenure.arm()
    tenure.open_guard()
    assert host.saved == (130, True, 130)
    for renew in (tenure.renew, tenure.keep_alive):
        place.until += 1
        renew()
        assert host.saved == (place.until, True, place.until)
    tenure.close_guard()
    place.until = 140
    tenure.renew()
    assert (host.saved, tenure.is_stopping) == ((140, False, 140), True)
    tenure.stopped()
    assert (host.saved, tenure.until, tenure.is_stopping) == ((None, False, None), math.inf, False)


def test_a_renewal_without_the_lock_does_not_extend_the_deadline(host):
    tenure = host.new_process()
    place = tenure.join("")
    tenure.mark_unconfirmed(3)
    tenure.mark_unconfirmed(5)
    place.until += 5
    tenure.renew()
    assert (tenure.until, tenure.is_stopping) == (103 + USUAL.term_s, False)


@pytest.mark.parametrize(
    ("reason", "time", "until", "was_broken"),
    [
        ("revoked", 101, 101, True),
        (EXPIRED, 101, 101, False),
        ("not renewed", 111, 115, False),
        ("revoked", 116, 115, False),
    ],
)
def test_a_lost_lease_requires_an_immediate_stop(host, reason, time, until, was_broken):
    tenure = host.holder()
    host.time = time
    tenure.place.lost = reason
    tenure.place.until = until
    assert tenure.renew() == Loss(reason, was_broken)
    assert tenure.until == min(115, time + USUAL.term_s)


def test_a_standby_that_loses_its_lease_has_nothing_to_stop(host):
    tenure = host.new_process()
    tenure.join("").lost = EXPIRED
    assert (tenure.renew().reason, tenure.may_be_running) == (EXPIRED, False)


def test_a_released_lease_is_revoked_before_the_next_one_is_requested(host):
    tenure = host.new_process()
    place = tenure.join("")
    tenure.release()
    assert (place.is_released, tenure.place) == (True, None)
    host.error = NoQuorum("")
    with pytest.raises(NoQuorum):
        tenure.join("")
    host.error = None
    assert (tenure.join("").lease, host.revoked) == (2, [1])
    host.new_process().release()
    assert host.revoked == [1, 2]


def test_a_new_process_keeps_the_margins_of_a_running_set_but_not_those_of_a_standby(host):
    holder = host.holder()
    holder.until = 125
    holder.close_guard()
    successor = host.new_process(SLOW)
    assert (successor.join("").lease, successor.margins, successor.until) == (1, USUAL, 125)
    assert (successor.place.until, host.files.permits()) == (115, False)
    successor.stopped()
    assert host.new_process().join("").lease == 1
    standby = host.new_process(SLOW)
    assert (standby.join("").lease, standby.margins, host.revoked) == (2, SLOW, [1])


def test_a_reload_passes_the_extended_deadline_and_the_token_on(host):
    tenure = host.holder(FENCED)
    assert (tenure.prepare_successor(), tenure.token, host.saved) == (True, 5, (140, True, 140))
    assert host.watchdog_s == WATCHDOG_S
    successor = host.new_process(FENCED)
    successor.inherit_token(tenure.token)
    assert (successor.prepare_successor(), successor.token) == (True, 5)
    assert (successor.join("").until, successor.renew(), successor.has_lock) == (140, None, True)
    assert successor.is_fenced


def test_an_agent_without_a_lease_can_reload(host):
    tenure = host.new_process()
    tenure.inherit_token(5)
    assert (tenure.prepare_successor(), tenure.token) == (True, 0)


@pytest.mark.parametrize("obstacle", ["no quorum", "lost", "old"])
def test_a_reload_is_postponed_unless_the_lease_outlasts_it(host, obstacle):
    tenure = host.holder()
    tenure.place.is_direct = obstacle != "old"
    host.error = NoQuorum("") if obstacle == "no quorum" else None
    tenure.place.lost = EXPIRED if obstacle == "lost" else ""
    host.time += 5.1 if obstacle == "old" else 0
    assert not tenure.prepare_successor()


@pytest.mark.parametrize("was_running", [False, True])
def test_a_lease_that_cannot_be_resumed_is_replaced(host, was_running):
    previous = host.holder()
    if not was_running:
        previous.stopped()
    tenure = host.new_process()
    host.error = LeaseLost(1, EXPIRED)
    with pytest.raises(LeaseLost):
        tenure.join("")
    assert tenure.may_be_running == tenure.must_stop == was_running
    host.error = None
    assert tenure.join("").lease == 2


# ---- the fence


@pytest.mark.parametrize("moment", ["before", "during"])
@pytest.mark.parametrize("obstacle", ["daemon exits", "too late", "no space"])
def test_the_fence_is_not_armed_unless_the_daemon_sees_it_in_time(host, obstacle, moment):
    tenure = host.new_process(FENCED)
    tenure.join("").token = 5
    tenure.renew()
    save_fence = host.files.save_fence
    written = []

    def obstruct():
        if obstacle == "daemon exits":
            host.files.has_watchdog_daemon = lambda: False
        elif obstacle == "too late":
            host.time = 130 - FENCED.term_s
        host.files.is_full = obstacle == "no space"

    def save_slowly(until):
        obstruct()
        save_fence(until)
        written.append(until)

    host.files.save_fence = save_slowly
    if moment == "before":
        obstruct()
    assert (tenure.arm(), host.files.fence) == (False, None)
    assert any(written) == (moment == "during" and obstacle != "no space")


def test_the_fence_has_the_new_deadline_even_if_the_lease_cannot_be_saved(host):
    tenure = host.holder(FENCED)

    def fail(*_, **__):
        raise OSError(28, "No space left on device")

    host.files.save_lease = fail
    tenure.place.until = 131
    tenure.renew()
    assert host.files.fence == 131
    assert host.lines == ["cannot write to /run/raftd-elect: No space left on device"]


# ---- suspensions


def suspended(host, notice="renew"):
    tenure = host.holder(units=(ADDRESS,))
    assert tenure.place.reserve == -math.inf
    host.time = tenure.until - tenure.margins.term_s
    tenure.place.until += 2  # A renewal has arrived while the process was frozen.
    getattr(tenure, notice)()
    return tenure


@pytest.mark.parametrize("notice", ["renew", "keep_alive"])
def test_a_renewal_that_is_read_after_the_deadline_does_not_keep_an_address(host, notice):
    tenure = suspended(host, notice)
    began = host.time
    assert (tenure.is_suspended, host.saved) == (True, (began, False, None))
    host.time += 1
    assert (tenure.renew().was_broken, tenure.is_renewed, tenure.until) == (False, True, began)
    assert tenure.place.reserve == -math.inf
    tenure.resume(110)
    assert (tenure.renew(), host.saved) == (None, (110, True, None))


def test_a_suspended_set_that_is_stopped_abandons_its_lease(host):
    tenure = suspended(host)
    host.time = tenure.place.until - tenure.margins.term_s
    assert not tenure.is_renewed
    tenure.close_guard()
    assert tenure.place.lost


def test_only_a_direct_lease_of_addresses_without_an_exclusive_check_outlasts_its_deadline(host):
    tenure = host.holder(units=(ADDRESS,))
    tenure.update_members((ADDRESS, UNIT))
    assert tenure.place.reserve == tenure.margins.term_s > tenure.margins.kill_s
    tenure.place.is_direct = False
    tenure.update_members((ADDRESS,))
    assert tenure.place.reserve == tenure.margins.kill_s
    exclusive = Surroundings().holder(units=(ADDRESS,), check=CHECK._replace(exclusive=True))
    assert exclusive.place.reserve > 0


# ---- holds


def test_the_deadline_is_suspended_before_a_hold_is_saved_and_applies_only_after_its_end(host):
    tenure = host.holder(FENCED)
    save_hold = host.files.save_hold
    has_deadline = []

    def save_slowly(lease):
        has_deadline.append(tenure.hold is None or host.files.has_deadline())
        save_hold(lease)

    host.files.save_hold = save_slowly
    tenure.save_hold(HOLD)
    host.time = 200
    assert (host.files.hold(), host.files.fence, tenure.must_stop) == (HOLD, None, False)
    successor = host.new_process(FENCED)
    assert (successor.join("").until, successor.must_kill, successor.arm()) == (230, False, False)
    tenure.place.until = 230
    tenure.inherit()
    assert (host.files.hold(), tenure.hold, host.saved) == (None, None, (230, True, 230))
    assert (has_deadline, host.files.has_deadline()) == ([False, False], True)


def test_a_hold_ends_a_suspension(host):
    tenure = suspended(host)
    tenure.save_hold(HOLD)
    assert (tenure.is_suspended, host.files.permits()) == (False, True)


def test_an_abandoned_hold_stops_the_set_and_the_removal_of_its_file_is_retried(host):
    tenure = host.holder()
    tenure.save_hold(HOLD)
    save_hold = host.files.save_hold

    def fail(_lease):
        raise OSError("read-only")

    host.files.save_hold = fail
    tenure.abandon_hold()
    assert (tenure.hold, tenure.must_stop, host.saved[0]) == (None, True, 100 + USUAL.term_s)
    tenure.renew()
    tenure.renew()
    assert (host.files.hold(), len(host.lines)) == (HOLD, 1)
    host.files.save_hold = save_hold
    tenure.renew()
    assert host.files.hold() is None

    tenure.save_hold(HOLD)
    host.files.save_hold = fail
    tenure.abandon_hold()
    host.files.save_hold = save_hold
    tenure.save_hold(HOLD + 1)
    tenure.renew()
    assert host.files.hold() == HOLD + 1


# ---- time


@pytest.mark.parametrize(
    ("left_s", "must_stop", "must_kill", "pause_s", "call_s"),
    [
        (15, False, False, STEP_S, TIMEOUT_S),
        (6, False, False, STEP_S, 1),
        (5.125, False, False, 0.125, 0.5),
        (5, True, False, STEP_S, TIMEOUT_S),
        (1.125, True, False, 0.125, 0.5),
        (1, True, True, STEP_S, 0.5),
    ],
)
def test_no_pause_or_call_lasts_beyond_a_deadline(
    host, left_s, must_stop, must_kill, pause_s, call_s
):
    tenure = host.holder()
    host.time = began = tenure.until - left_s
    assert (tenure.must_stop, tenure.must_kill) == (must_stop, must_kill)
    assert (tenure.prepare_call(), tenure.is_fresh) == (call_s, left_s == 15)
    tenure.pause()
    assert host.time - began == pause_s


def test_each_wait_feeds_the_watchdog_once_the_agent_is_ready(host):
    tenure = host.holder()
    tenure.feed()
    assert host.watchdog_s is None
    waits = (tenure.become_ready, tenure.pause, tenure.keep_alive, tenure.prepare_call)
    for wait in (*waits, tenure.release):
        host.watchdog_s = None
        wait()
        assert host.watchdog_s


def test_addresses_delay_the_watchdog_only_if_their_lease_is_direct(host):
    tenure = host.new_process(units=(ADDRESS,))
    tenure.join("waits").token = 1
    tenure.renew()
    tenure.open_guard()
    tenure.become_ready()
    assert host.watchdog_s == tenure.margins.ttl_s * 1.25
    tenure.place.is_direct = False
    tenure.feed()
    assert host.watchdog_s == WATCHDOG_S * tenure.margins.tick_s


def test_a_short_ttl_shortens_the_waits_and_a_pause_publishes_renewals(host):
    tenure = host.holder(FAST)
    assert tenure.keep_alive() == FAST.tick_s / 2
    tenure.place.until += 1
    tenure.pause()
    assert (host.time, host.saved[0]) == (100 + FAST.tick_s, 103)
    successor = host.new_process(FAST)
    successor.become_ready()
    assert successor.prepare_call() <= host.watchdog_s / 3


def test_a_renewal_that_ends_a_sleep_is_published_and_only_a_signal_ends_a_pause(host):
    tenure = host.holder()
    signals = [False, True, False]
    host.pause = lambda _: signals.pop(0)
    tenure.place.until += 1
    tenure.pause()
    assert (host.saved[0], signals) == (116, [False])
