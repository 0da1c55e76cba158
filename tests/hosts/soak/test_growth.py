"""The soak test's verdict finds leaks, and accepts caches, cycles and spikes."""

import random

import pytest

from tests.hosts.soak.growth import trends

SAMPLES = 720
SERIES = {
    "constant": (False, lambda _: 12),
    "a cache that fills during the warm-up": (False, lambda n: 40_000 + 100 * min(n, 200)),
    "a log that is compacted": (False, lambda n: 1000 + 50 * (n % 37)),
    "one descriptor in ten minutes": (True, lambda n: 30 + n // 60),
    "three kilobytes in each sample": (True, lambda n: 10_000 + 3 * n),
    "a leak that begins late": (True, lambda n: 30 + max(0, n - 500)),
}


@pytest.mark.parametrize("seed", range(5))
@pytest.mark.parametrize("name", SERIES)
def test_only_a_leak_counts_as_growth(name, seed):
    is_leak, value_at = SERIES[name]
    chance = random.Random(seed)
    samples = []
    for number in range(SAMPLES):
        spike = 3 if chance.random() < 0.03 else 1
        samples.append({name: value_at(number) * spike})
    assert trends(samples)[name].is_growing == is_leak
