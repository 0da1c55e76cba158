"""The format of the state follows the feature level, not the version of the program."""

from contextlib import closing

from raftd.state_machine import features, formats
from raftd.state_machine.sqlite import SqliteState
from raftd.state_machine.state_machine import Committed


def test_the_format_changes_only_when_its_feature_level_is_applied(tmp_path):
    with closing(SqliteState(tmp_path)) as state:
        for level in range(1, features.SUPPORTED + 1):
            state.apply([Committed(level, 1, 0, None, feature_level=level)])
            assert state.format_of(tmp_path / "kv.db") == formats.at_level(level)
