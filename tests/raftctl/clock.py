"""`Clock`: virtual time for the modules of raftctl that poll or retry."""

from tests.support import canned


class Clock:
    """This host's clock, in place of the module `time`."""

    def __init__(self) -> None:
        self.ms = canned.NOW_MS

    def time_ns(self) -> int:
        return self.ms * 1_000_000

    def time(self) -> float:
        return self.ms / 1000

    def monotonic(self) -> float:
        return self.ms / 1000

    def sleep(self, seconds: float) -> None:
        self.ms += round(seconds * 1000)
