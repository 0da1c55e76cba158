"""Nothing that the latest release has offered disappears without an explanation."""

import os

import pytest

from tests.compatibility.surface import RELEASED, REMOVED, breaks, facts, recorded
from tests.support.in_memory import in_memory
from tests.support.paths import REPOSITORY


@pytest.mark.system
def test_the_surface_of_the_latest_release_is_still_there(monkeypatch):
    # The finding of a slow disk would change an exit status. The directory also has a script.
    if (memory := in_memory()) and not os.statvfs(memory).f_flag & os.ST_NOEXEC:
        monkeypatch.setenv("TMPDIR", str(memory))
    broken = breaks(recorded(RELEASED) - recorded(REMOVED), facts(REPOSITORY))
    assert not broken, "\n".join(broken)


def test_each_listed_removal_is_a_released_fact():
    assert recorded(REMOVED) <= recorded(RELEASED)


def test_only_a_removal_or_a_new_requirement_breaks_compatibility():
    before = {"put", "put --ttl", "put needs key"}
    assert breaks(before, {"put", "put --ttl", "put --new", "get", "get needs key"}) == []
    assert breaks(before, {"put", "put needs key", "put needs value"}) == [
        "gone: put --ttl",
        "new: put needs value",
    ]
