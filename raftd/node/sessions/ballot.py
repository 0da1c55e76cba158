"""`Ballot`: sends one request to all voters, and counts their responses as they arrive."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

import trio

from raftd.node.lag import Lag
from raftd.raft import quorum
from raftd.raft.configuration import Configuration
from raftd.scheduler.future import Future
from raftd.wire.client_messages import SessionsResponse, Voters


class Ballot:
    """The responses to one request. `calls` has the pending calls, each with its own timeout.

    A voter can be called over two connections. Responses are kept by name, so it counts once.
    `on_failure` receives the name of each voter whose call fails."""

    def __init__(
        self,
        calls: list[tuple[str, Future[SessionsResponse]]],
        lag: Lag,
        on_failure: Callable[[str], None],
    ) -> None:
        self._lag = lag
        self._on_failure = on_failure
        self._waiting = len(calls)
        self._arrived = trio.lowlevel.ParkingLot()
        self._responses: dict[Voters, dict[str, SessionsResponse]] = {}
        """Responses count together only if they list the same voters."""
        self.lost: dict[int, str] = {}
        """The leases that any voter reports as lost, with the reason; "" if a lease is gone."""
        for name, call in calls:
            call.when_done(partial(self._take, name))

    def _take(self, name: str, call: Future[SessionsResponse]) -> None:
        self._waiting -= 1
        if call.error is None:
            response = call.result()
            self._responses.setdefault(response.voters, {})[name] = response
            self.lost |= response.lost
            self._lag.saw_applied(response.applied_index)
        else:
            self._on_failure(name)
        self._arrived.unpark_all()

    @property
    def responses(self) -> list[SessionsResponse]:
        return [each for group in self._responses.values() for each in group.values()]

    def has_majority(self, agrees: Callable[[SessionsResponse], bool] = lambda _: True) -> bool:
        """Return whether a majority has responded and `agrees`; in a joint configuration, both."""
        for (voters, outgoing), group in self._responses.items():
            members = Configuration(tuple(dict(voters)), tuple(dict(outgoing)))
            names = {name for name, response in group.items() if agrees(response)}
            if quorum.has_majority(members, names.__contains__):
                return True
        return False

    def age_ms(self, position: int) -> int:
        """Return the greatest age that a lease has on a whole majority. Requires `has_majority`."""

        def is_reached(age_ms: int) -> bool:
            return self.has_majority(lambda response: response.ages_ms[position] >= age_ms)

        ages_ms = sorted((each.ages_ms[position] for each in self.responses), reverse=True)
        return next(filter(is_reached, ages_ms))

    async def until(self, is_enough: Callable[[], bool]) -> bool:
        """Wait until `is_enough()`. Return False if all calls end before that."""
        while not is_enough():
            if not self._waiting:
                return False
            await self._arrived.park()
        return True
