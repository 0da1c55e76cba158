"""Runs scenarios/*.txt, whose output must be the same word for word. story.py has their language.

RAFTD_REWRITE=1 pytest tests/raftd/raft/test_scenarios.py     writes the new output for review
"""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from tests.raftd.raft.story import Story

SCENARIOS = sorted((Path(__file__).parent / "scenarios").glob("*.txt"))


def test_the_scenarios_are_found() -> None:
    assert len(SCENARIOS) >= 12


@pytest.mark.parametrize("path", SCENARIOS, ids=lambda path: path.stem)
def test_a_scenario_gives_its_expected_output(path: Path) -> None:
    script = path.read_text()
    told = Story().tell(script)
    if os.environ.get("RAFTD_REWRITE"):
        path.write_text(told)
    else:
        assert told == script
