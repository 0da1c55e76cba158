"""The fixtures for the tests of `raftd init --tokens` and `raftd join`."""

from tests.system.joining import site  # noqa: F401
from tests.system.single_node import systemd  # noqa: F401
