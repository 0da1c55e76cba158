"""`Service`: one turn of a host with the lock. `run` ends only by raising `Leave` or `Held`."""

from __future__ import annotations

from contextlib import suppress
from typing import NoReturn

from raftctl.elect.agent import LOOK_S, Agent
from raftctl.elect.candidates import AILING, BLOCKED, PART, RUNS, UNFIT, WAITS
from raftctl.elect.fitness import SHORT_S
from raftctl.elect.queue import Place
from raftd.errors import CallFailed


class Leave(Exception):
    """This host must stop the set and release the lock. `reason` is for the record of the move. A
    set that `hangs` gets only its stop time."""

    def __init__(
        self, sentence: str, reason: str = "", *, has_failed: bool = False, hangs: bool = False
    ) -> None:
        super().__init__(sentence)
        self.reason = reason
        self.has_failed = has_failed
        self.hangs = hangs


class Held(Exception):
    """A hold has begun or ended. The set stays as it is."""


class Service:
    def __init__(self, agent: Agent, place: Place) -> None:
        self._agent = agent
        self._name = agent.name
        self._host = agent.host
        self._place = place
        self._state = ""
        """Empty until this host is about to start the set."""
        self._claimed: tuple[str, ...] | None = ()
        self._look_at = 0.0
        self._up_since: float | None = None
        self._is_recorded = False

    def run(self) -> NoReturn:
        agent = self._agent
        self._look()
        while not (self._is_fit() and self._claim()):
            self._tick()
            agent.refresh(self._tick)
        agent.fitness.is_broken = False
        self._state = agent.state
        self._check_lease()
        agent.tenure.permit()
        if self._state != RUNS:
            self._host.tell(f"starts {self._name}")
        agent.runner.start(self._tick)
        self._watch()

    def record(self, leave: Leave) -> None:
        """The set has stopped."""
        fitness, now = self._agent.fitness, self._host.now()
        if leave.has_failed:
            fitness.fail(leave.reason, self._up_since, now)
            self._host.tell(f"{leave}: not again here for {fitness.rest_s:g} s")
        elif self._up_since is not None and now >= self._up_since + SHORT_S:
            fitness.forget()
        if leave.reason and self._up_since is not None:
            with suppress(CallFailed):
                self._agent.queue.record_stop(self._place, leave.reason)

    def _is_fit(self) -> bool:
        agent = self._agent
        if agent.state == UNFIT:
            self._host.tell(f"does not start {self._name} until its check passes")
        elif agent.state == RUNS or self._host.now() >= agent.fitness.rests_until:
            return True
        self._state = ""
        return False

    def _claim(self) -> bool:
        """Returns whether this host has the locks of all other units in the set, too."""
        agent, further = self._agent, self._agent.runner.further_locks
        if further == self._claimed:
            return True
        self._claimed = None
        with suppress(CallFailed):
            for unit, ahead in agent.queue.claim(self._place.lease, further).items():
                if others := [each for each in ahead if each.lease != agent.holding.lease]:
                    self._be_blocked(f"{BLOCKED}{unit}, which {others[0].node} has")
                    return False
            self._claimed = further
        return further == self._claimed

    def _be_blocked(self, state: str) -> None:
        self._state = state
        self._host.tell(state)
        if self._agent.tenure.may_run:
            raise Leave(f"stops {self._name}, because it {state}", state, hangs=True)
        # Another set waits for this host's lock. The two could wait for each other for ever.
        if any(each.state.startswith(PART) for each in self._agent.queue.candidates()):
            raise Leave(state)

    def _watch(self) -> NoReturn:
        agent, runner, check = self._agent, self._agent.runner, self._agent.service_check
        was_up = False
        if check is not None:
            check.reset()
        while True:
            is_new = runner.watch(self._tick, asks=bool(check and check.failure))
            if (failure := runner.failure(was_up=was_up)) is not None:
                raise Leave(f"{self._name} {failure}", failure, has_failed=True)
            was_up = was_up or runner.is_up
            if check is not None:
                if check.has_passed and (is_new or not runner.is_up):
                    check.reset()  # a restart has the grace time, too
                if check.failure:
                    failure = f"has failed (check: {check.failure})"
                    raise Leave(f"{self._name} {failure}", failure, has_failed=True, hangs=True)
                check.poll()
            if was_up and (check is None or check.has_passed):
                self._report()
            self._tick()
            agent.refresh(self._tick)
            self._claim()

    def _report(self) -> None:
        """The set is up."""
        agent, check = self._agent, self._agent.standby_check
        self._up_since = self._up_since or self._host.now()
        self._state = AILING if check is not None and check.failure else RUNS
        self._host.tell(f"runs here since {agent.runner.root.since}")
        if not self._is_recorded:
            with suppress(CallFailed):
                agent.queue.record_start(self._place)
                self._is_recorded = True
        self._look()

    def _tick(self) -> None:
        self._check_lease()
        self._agent.tenure.pause()
        self._look()

    def _check_lease(self) -> None:
        if self._host.must_end:
            raise Leave(f"stops {self._name}", "its agent was stopped")
        if (lost := self._agent.tenure.renew()) is not None:
            raise Leave(f"stops {self._name}, because the lock is lost: {lost}")

    def _look(self) -> None:
        """Raises Leave if this host should not run the set any more, or Held."""
        agent, place = self._agent, self._place
        self._check_lease()
        agent.check_standby()
        state = self._state or agent.state
        if state == place.state and self._host.now() < self._look_at:
            return
        self._look_at = self._host.now() + LOOK_S
        agent.say(state)
        self._check_lease()
        agent.follow_hold(place)
        if agent.tenure.hold:
            raise Held
        self._check_lease()
        with suppress(CallFailed):
            wish = agent.queue.wish()  # first: the node waited already when this was written
            if (better := agent.queue.better(place, wish)) is not None:
                if not agent.tenure.may_run and state != WAITS:
                    agent.tenure.pause()  # an agent of 0.1 may choose otherwise, and pass it back
                raise Leave(f"leaves {self._name} to {better[0]}", better[1])
            if wish is not None:  # it is fulfilled, or cannot be
                agent.fitness.is_broken = False
                agent.say(self._state or agent.state)
                agent.queue.forget(wish)
