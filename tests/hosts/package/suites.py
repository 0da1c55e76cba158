"""Selects the Debian releases on which CI runs a test."""

from __future__ import annotations

import pytest

from tests.hosts.package import debian

ONLY_THE_FIRST_IS_SHORT = [
    debian.SUITES[0],
    *(pytest.param(suite, marks=pytest.mark.long) for suite in debian.SUITES[1:]),
]
"""Parameters for the fixture `system`. All but the first are marked `long`, so CI omits them."""
