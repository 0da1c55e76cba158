"""`growing_pauses`: for checks of the host's network, which changes most during a boot."""

from collections.abc import Iterator


def growing_pauses(longest: float) -> Iterator[float]:
    """Yield the seconds between checks: half a second plus a tenth of the time so far."""
    pause = 0.5
    while True:
        yield (pause := min(1.1 * pause, longest))
