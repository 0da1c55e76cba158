"""Nothing that a release has offered disappears."""

import os

import pytest

from tests.compatibility.surface import HERE, breaks, facts, recorded
from tests.support.in_memory import in_memory
from tests.support.paths import REPOSITORY


@pytest.mark.system
def test_the_surface_of_every_release_is_still_there(monkeypatch):
    # The finding of a slow disk would change an exit status. The directory also has a script.
    if (memory := in_memory()) and not os.statvfs(memory).f_flag & os.ST_NOEXEC:
        monkeypatch.setenv("TMPDIR", str(memory))
    now = facts(REPOSITORY, "declared") | facts(REPOSITORY, "observed")
    superseded = recorded(HERE / "superseded.txt")
    releases = sorted(HERE.glob("releases/*.txt"))
    assert releases
    found = [
        f"{file.stem}: {each}"
        for file in releases
        for each in breaks(recorded(file) - superseded, now)
    ]
    assert not found, "\n".join(found)


def test_only_a_removal_or_a_new_requirement_breaks_compatibility():
    before = {"put", "put --ttl", "put needs key"}
    assert breaks(before, {"put", "put --ttl", "put --new", "get", "get needs key"}) == []
    assert breaks(before, {"put", "put needs key", "put needs value"}) == [
        "gone: put --ttl",
        "new: put needs value",
    ]
