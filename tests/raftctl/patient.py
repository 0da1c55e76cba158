"""`python -m tests.raftctl.patient`: raftctl, but it waits long for each answer.

Completion gives up after half a second, and then offers nothing. On a busy machine, the fake daemon
can take longer. The time limit that raftctl tells the daemon stays the same.
"""

import sys

from raftctl.cli import main
from raftd.client.blocking import BlockingConnection
from raftd.ha.cluster import connection

if __name__ == "__main__":
    connection.BlockingConnection = lambda path, _: BlockingConnection(path, 20)
    sys.exit(main())
