"""`Agent`: the parts of one `raftctl elect`, and what it does both with and without the lock."""

from __future__ import annotations

import math
from collections.abc import Collection
from contextlib import suppress

from raftctl.elect.candidates import RUNS, STUCK, UNFIT
from raftctl.elect.check import Check
from raftctl.elect.files import Files
from raftctl.elect.fitness import Fitness
from raftctl.elect.holds import Holding
from raftctl.elect.host import Host
from raftctl.elect.queue import Place, Queue
from raftctl.elect.runner import Runner, Wait
from raftctl.elect.settings import Settings
from raftctl.elect.tenure import Tenure
from raftctl.failure import Failure
from raftd.errors import CallFailed

LOOK_S = 1.0
"""How often the agent looks for what administrators have changed."""
STUCK_S = 5.0
"""If a unit is still there so long after systemd has tried to stop it, the others are told."""


class Agent:
    """`standby_check` runs all the time, `service_check` only while the set runs here."""

    def __init__(self, settings: Settings, queue: Queue, host: Host, files: Files) -> None:
        self.name = queue.unit
        self.queue = queue
        self.host = host
        self.files = files
        self.tenure = Tenure(settings.margins, queue, host, files)
        self.runner = Runner(self.name, host, files)
        self.holding = Holding(queue, self.tenure, files)
        self.fitness = Fitness()
        check = None if settings.check is None else Check(settings.check, host)
        self.standby_check = check if check and check.settings.standby else None
        self.service_check = None if self.standby_check else check
        self._locks = set(self.runner.further_locks)
        """Those that this host may have queued for."""
        self._warning = ""
        self._refresh_at = 0.0

    @property
    def state(self) -> str:
        """What other hosts should know about this one before it serves."""
        if self.tenure.may_run and self.runner.root.is_active:
            return RUNS
        check = self.standby_check
        if check is not None and (check.failure or not check.has_passed):
            return UNFIT
        return self.fitness.state(self.host.now())

    def say(self, state: str) -> None:
        """If there is no quorum now, the next call tries again."""
        if (place := self.tenure.place) is not None and place.state != state:
            with suppress(CallFailed):
                self.queue.say(place, state)

    def check_standby(self) -> None:
        if self.standby_check is not None:
            self.standby_check.poll()

    def follow_hold(self, place: Place) -> None:
        try:
            self.holding.follow(place, self.runner.further_locks)
        except CallFailed:
            pass  # the next call goes on
        except OSError as error:
            self.host.tell(f"cannot save the hold: {error}")

    def refresh(self, wait: Wait) -> None:
        """Follow changes of the unit files."""
        if self.host.now() >= self._refresh_at:
            self._refresh_at = self.host.now() + LOOK_S / 2
            self._locks.update(self.runner.further_locks)
            if self.runner.is_outdated():
                self.warn(self.runner.refresh(wait).refusal)
            self._release_former()

    def _release_former(self) -> None:
        """Another set may wait for the lock of a unit that has left this one and has stopped."""
        former = self._locks.difference(self.runner.further_locks)
        former = {each for each in former if not self.files.invocation(each)}
        if former and self.tenure.has_lock and not self.tenure.hold:
            with suppress(CallFailed):
                self.queue.unclaim(self.tenure.lease, sorted(former))
                self._locks -= former

    def warn(self, refusal: Failure | None) -> None:
        if refusal is not None and str(refusal) != self._warning:
            self.host.log(f"<4>its next start will be refused: {refusal}")
        self._warning = str(refusal)

    def wait(self, kill_at: float = math.inf, spared: Collection[str] = ()) -> None:
        """Pause for a moment, and keep the lock. Before others can get it, kill the set."""
        self.tenure.renew()
        if self.tenure.must_kill:
            self.tenure.forbid()
        if self.tenure.must_kill or self.host.now() >= kill_at:
            self.runner.kill(spared)
        self.tenure.pause()

    def stop(self, seconds: float = math.inf) -> None:
        """Return when nothing of the set is left. Kill it after `seconds`, or before `until`."""
        if not self.tenure.may_run:
            return
        self.tenure.forbid()
        if self.service_check is not None:
            self.service_check.reset()
        kill_at, stuck_at = self.host.now() + seconds, math.inf
        spared = self.runner.without_processes()  # a kill would hit only their stop commands
        while left := self.runner.stop(lambda: self.wait(kill_at, spared)):
            again = self.host.now()
            stuck_at = min(stuck_at, again + STUCK_S)
            if again >= stuck_at:
                self.host.tell(state := f"{STUCK}{' and '.join(left)}")
                self.say(state)
                again += STUCK_S
            while self.host.now() <= again:
                self.wait(kill_at, spared)
        self.tenure.stopped()
