"""`Election`: runs a set while this host has its locks. `run` returns when this process must end.

    wait for the lock ─▶ take the set's other locks ─▶ start and watch ─▶ stop ─▶ release, and again
                                        ▲                     │
                                        └──────── held ◀──────┘

The locks are released only when all units have stopped and none of their processes is left. If this
process is killed, the set keeps running, and the lease lasts. The next process takes them over, or
calls `finish` if nothing of this should run any more.
"""

from __future__ import annotations

import math
from contextlib import suppress

from raftctl.elect.agent import LOOK_S, Agent
from raftctl.elect.candidates import HELD, HELD_STOPPED
from raftctl.elect.queue import Place
from raftctl.elect.service import Held, Leave, Service
from raftctl.elect.settings import path_of
from raftctl.elect.tenure import STEP_S
from raftctl.exit_codes import ExitCode
from raftctl.failure import Failure
from raftd.errors import CallFailed, Invalid, LeaseLost

PATIENCE_S = 10.0
"""A set that runs already at the start may go on so long until the cluster answers."""
REFUSED_S = 3600.0
"""A refused set that never had the lock is stopped at once, but killed only after so long."""


class Election:
    def __init__(self, agent: Agent) -> None:
        self._agent = agent
        self._name = agent.name
        self._host = agent.host
        self._tenure = agent.tenure

    def run(self, problem: Failure | None = None) -> None:
        """Raises Failure, after it has stopped the set: `problem`, or why the set is not safe."""
        try:
            self._admit(problem)
            while not self._host.must_end:
                if (place := self._join()) is not None:
                    self._take_turn(place)
        except Failure as failure:
            if self._tenure.may_run:
                self._host.log(f"stops {self._name}, which must not run without the lock")
            self._end()
            self._host.status(str(failure))
            raise
        if not self._end():
            with suppress(CallFailed):
                self._agent.queue.drop_record()

    def finish(self) -> None:
        """If the last process was killed while it should stop the set, do that for it."""
        if self._tenure.may_run:
            self._resume()
            self._agent.runner.refresh(self._agent.wait)
        self._end()

    def _resume(self) -> None:
        """Nothing keeps the last process's lease alive, so this comes before all else."""
        if self._tenure.lease:
            with suppress(CallFailed):
                self._tenure.join(self._agent.state)

    def _admit(self, problem: Failure | None) -> None:
        agent, tenure = self._agent, self._tenure
        if tenure.may_run:
            tenure.is_ready = True  # for the watchdog
            self._resume()
        else:
            tenure.forbid()
        verdict = agent.runner.refresh(agent.wait)
        if not agent.runner.left() and not tenure.hold:
            tenure.stopped()
        was_holder = tenure.may_run and agent.files.permits()
        refusal = verdict.refusal or problem
        if agent.runner.left() and not was_holder:
            tenure.end_in(PATIENCE_S if refusal is None else REFUSED_S)
        can_go_on = was_holder and (verdict.can_go_on or verdict.refusal is None)
        if refusal is not None and not (can_go_on or tenure.hold):
            raise refusal
        agent.warn(refusal)

    def _end(self) -> bool:
        """Returns whether the unit is still elected on this host."""
        if not self._tenure.hold:
            self._agent.stop()
        self._tenure.release()
        return self._agent.files.retire()

    def _join(self) -> Place | None:
        """One attempt. Raises Failure."""
        agent, tenure = self._agent, self._tenure
        tenure.renew()
        if tenure.must_stop:
            self._host.tell(f"stops {self._name}, because it is not sure to have the lock")
            agent.stop()
        place = None
        try:
            place = tenure.join(agent.state)
        except Invalid as error:
            raise Failure(f"{path_of(self._name)}: {error}", ExitCode.USAGE) from None
        except CallFailed as error:
            self._host.tell(f"cannot ask for the lock: {error}")
        tenure.is_ready = True  # the lock may take long, and must not delay the boot
        tenure.feed()
        if place is None:
            agent.wait()
            self._look_around()
        return place

    def _take_turn(self, place: Place) -> None:
        """Returns when the place is given up, or when a hold begins or ends."""
        agent, service = self._agent, Service(self._agent, place)
        try:
            if self._tenure.hold:
                self._stay(place)
                return
            self._wait(place)
            service.run()
        except Held:
            return
        except Leave as leave:
            self._host.tell(str(leave))
            agent.stop(agent.tenure.margins.term_s if leave.hangs else math.inf)
            service.record(leave)
            self._tenure.release()

    def _look_around(self) -> None:
        """Without the lock. If a unit was started despite the guard, it must stop at once."""
        agent = self._agent
        if not self._tenure.may_run or self._tenure.hold:
            agent.refresh(agent.wait)
        if not self._tenure.may_run and agent.runner.was_started():
            self._tenure.end_in(0)

    def _wait(self, place: Place) -> None:
        """Return when this host has the lock. Raises Leave, Held."""
        agent, tenure = self._agent, self._tenure
        before = None
        while True:
            if (lost := tenure.renew()) is not None:
                raise Leave(f"has lost its place in the queue: {lost}")
            if self._host.must_end:
                raise Leave("does not wait any more")
            if tenure.has_lock:
                return
            if place.waiting is not None:
                agent.follow_hold(place)
            if tenure.hold or tenure.has_lock:
                raise Held
            self._look_around()
            if tenure.must_stop or (tenure.may_run and place.waiting is not None):
                self._host.tell(f"stops {self._name} here, because {self._who_runs()}")
                tenure.end_in(0)
                agent.stop()
                before = None
            if place.waiting != before:
                before = place.waiting
                self._host.tell(self._who_runs())
            agent.check_standby()
            agent.say(agent.state)
            tenure.feed()
            is_urgent = agent.standby_check is not None or place.waiting is None
            with suppress(LeaseLost):  # `renew` reports it
                place.acquire(tenure.within(STEP_S if is_urgent else LOOK_S))
            self._host.pause(0)

    def _who_runs(self) -> str:
        with suppress(CallFailed, IndexError):
            return f"{self._agent.queue.candidates()[0].node} runs {self._name}"
        return f"another host runs {self._name}"

    def _stay(self, place: Place) -> None:
        """During a hold, only report what the administrator does with the set."""
        agent, tenure = self._agent, self._tenure
        self._host.tell(f"{self._name} is held here until `raftctl units resume {self._name}`")
        while tenure.hold and not self._host.must_end:
            if tenure.renew() is not None:
                tenure.release()
                return
            agent.refresh(agent.wait)
            agent.runner.watch(agent.wait)
            agent.check_standby()
            agent.say(HELD if agent.runner.is_up else HELD_STOPPED)
            agent.follow_hold(place)
            tenure.pause()
