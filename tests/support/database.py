"""SQLite databases in memory, for fakes and simulated nodes that tests abandon without closing."""

import sqlite3


class _SelfClosing(sqlite3.Connection):
    def __del__(self):
        self.close()  # Python 3.13 and later would issue a ResourceWarning.


def memory_database():
    return sqlite3.connect(
        ":memory:", isolation_level=None, check_same_thread=False, factory=_SelfClosing
    )
