"""The replicated state in one SQLite file: `SqliteState`.

`apply` changes it, as batches.py explains. `read` and `snapshot` return what is in it. This module
does not know what the tables mean: tables.py explains that.
"""

from __future__ import annotations

import errno
import logging
import sqlite3
import threading
import weakref
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from pathlib import Path

from raftd.state_machine import answers, copies, database, formats
from raftd.state_machine.batches import Batches
from raftd.state_machine.content_hash import content_hash
from raftd.state_machine.errors import (
    CorruptState,
    OSErrors,
    StateError,
    discard,
    discarded,
    malformed_is_damage,
    remove,
)
from raftd.state_machine.kv.tables import KeyValueTables
from raftd.state_machine.readers import Readers, first_answers
from raftd.state_machine.state_machine import Committed, StateSize
from raftd.state_machine.tables import Tables

logger = logging.getLogger("raftd.state")

CHECKPOINT_BYTES = 64 << 20
"""A checkpoint is due when SQLite's write-ahead log has this size. After a crash, the node may have
to apply that much again."""
_PASSES = 5
_REMAINDER_BYTES = 1 << 20
"""The first phase of a checkpoint stops repeating when a pass leaves less than this uncopied."""
_PROGRESS_STEPS = 20_000
"""SQLite's steps (a few milliseconds) between two checks whether a long read should stop."""


class SqliteState:
    """A StateMachine in the file `directory`/kv.db.

    After any crash the file has a correct earlier state. If it is corrupt, an empty one replaces
    it, and a warning is logged. Without `durable`, no checkpoints are needed, and the file is
    deleted when it is closed. Every method raises OSError if the disk fails or is full. The state
    is then what it was before the call.
    """

    def __init__(
        self,
        directory: Path,
        tables: Callable[[], Tables] = KeyValueTables,
        *,
        durable: bool = True,
    ) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        with suppress(OSError):  # A user who can read SQLite's files can block writes with a lock.
            directory.chmod(0o700)
        self._path = directory / ("kv.db" if durable else "scratch.db")
        self._incoming = self._path.with_name(f"{self._path.name}.new")
        for left_over in (self._incoming, directory / "scratch.db", directory / "scratch.db.new"):
            remove(left_over)
        remove(discarded(self._path))
        self._os_errors = OSErrors(self._path)
        self._durable = durable
        self._max_checkpoint_bytes: int | None = None
        self._make_tables = tables
        self._tables = tables()
        self._replacing = threading.Lock()
        self._open()
        self._readers = Readers(self._path, self.lost_file)
        self._interrupted = self._closed = False

    def _open(self) -> None:
        self._writer = database.open_writer(self._path, self._tables, durable=self._durable)
        self._batches = Batches(self._writer, self._tables)
        self._began_at = database.began_at(self._writer)
        self._syncing = database.Syncing(self._path) if self._durable else None
        self._checkpointed_bytes = 0

    @property
    def last_applied(self) -> int:
        return self._batches.index

    @property
    def last_applied_term(self) -> int:
        """The term of the entry at `last_applied`; 0 for none."""
        return self._batches.term

    @property
    def began_at(self) -> int:
        return self._began_at

    @property
    def context(self) -> bytes:
        return self._batches.context

    @property
    def last_session_index(self) -> int:
        return self._tables.last_session_index

    def lost_file(self) -> Path | None:
        """Return a file that somebody else has deleted or replaced, or None."""
        with self._replacing, suppress(OSError):
            return None if self._syncing is None else self._syncing.lost_file()
        return None

    def _require_files(self) -> None:
        if (file := self.lost_file()) is not None:
            raise StateError(errno.ENOENT, "the file was deleted or replaced", str(file))

    def apply(
        self,
        batch: Sequence[Committed],
        context: Callable[[Sequence[bytes]], bytes] | None = None,
    ) -> list[bytes]:
        """Apply `batch`. Each result comes from the tables, or is b"" if there is no command."""
        if not batch:
            return []
        assert batch[0].index == self._batches.index + 1, "entries are applied in order"
        with self._os_errors:
            return self._batches.apply(batch, context)

    @property
    def wants_flush(self) -> bool:
        return bool(self._batches.unflushed)

    def flush(self) -> None:
        with self._os_errors:
            self._batches.flush()

    def answers(self, node: str) -> dict[bytes, bytes]:
        self.flush()
        with self._os_errors:
            return answers.find(self._writer.cursor(), node)

    @contextmanager
    def reading(self) -> Iterator[None]:
        if self._batches.unflushed:  # they have a transaction
            yield
            return
        self._writer.execute("BEGIN")
        try:
            yield
        finally:
            self._writer.commit()  # after some errors, SQLite has ended it already

    def read_now(self, query: bytes) -> bytes:
        """Run a quick query on the writing connection, while nothing is applied."""
        try:
            return self._batches.query(query)
        except sqlite3.Error:
            with self._os_errors:
                raise

    def read(self, query: bytes) -> bytes:
        """Run `query` in any thread. Raises ValueError if it is invalid."""
        return self.read_several([query], quick=False)[0]

    def read_several(self, queries: Sequence[bytes], *, quick: bool) -> list[bytes]:
        """Quick queries read unflushed entries on the writing connection, which saves a commit."""
        batches, uses_writer = self._batches, True
        if not quick:
            with suppress(StateError):  # reads also work on a full disk
                self.flush()
                uses_writer = False
        if uses_writer and batches.unflushed:
            with batches.lock, self._os_errors:
                if batches.unflushed:
                    return first_answers(map(batches.query, queries))
        return self._read_flushed(queries)

    def _read_flushed(self, queries: Sequence[bytes]) -> list[bytes]:
        with (
            self._os_errors,
            self._readers.connection() as connection,
            database.Transaction(connection, "DEFERRED") as cursor,
        ):
            index, _ = database.position(connection)
            return first_answers(self._tables.query(cursor, each, index) for each in queries)

    def wants_checkpoint(self, phase: float = 0.0) -> bool:
        interval = self._checkpoint_bytes
        lead = int(phase * interval)
        due = ((self._checkpointed_bytes + lead) // interval + 1) * interval
        return self._syncing is not None and self._batches.logged_bytes + lead >= due

    def limit_checkpoints(self, max_bytes: int) -> None:
        self._max_checkpoint_bytes = max_bytes

    @property
    def _checkpoint_bytes(self) -> int:
        return min(CHECKPOINT_BYTES, self._max_checkpoint_bytes or CHECKPOINT_BYTES)

    def size(self) -> StateSize:
        self._require_files()
        with self._os_errors, self._readers.connection() as connection:
            return database.size(connection, self._path)

    def checkpoint(self, alone: bool) -> None:
        if self._syncing is None:
            return
        self._require_files()
        with self._os_errors:
            self._batches.flush()
            if not alone:
                self._checkpoint_most()
                return
            database.checkpoint(self._path)
            if self._checkpoint_bytes < CHECKPOINT_BYTES:
                database.limit_wal(self._writer, self._checkpoint_bytes)
            # The first commit after a checkpoint restarts the write-ahead log, and syncs it. So
            # commit here, to keep that sync out of the event loop.
            self._batches.keep(self.context)
        self._checkpointed_bytes = self._batches.logged_bytes

    def _checkpoint_most(self) -> None:
        """Checkpoint in passes. Each leaves what was applied during it, which is less each time."""
        assert self._syncing is not None
        for _ in range(_PASSES):
            before = self._batches.logged_bytes
            database.checkpoint(self._path)
            self._syncing.sync()
            if self._batches.logged_bytes - before < _REMAINDER_BYTES:
                break

    def check(self) -> None:
        corruption = self.find_corruption()
        if corruption is not None:
            raise discard(self._path, corruption, errno.EBADMSG)

    def find_corruption(self) -> str | None:
        try:
            with self._os_errors, malformed_is_damage(), self._readers.connection() as connection:
                connection.execute("PRAGMA shrink_memory")  # cached pages would hide a fault
                connection.set_progress_handler(self._must_stop, _PROGRESS_STEPS)
                try:
                    database.check(connection)
                finally:
                    connection.set_progress_handler(None, 0)
        except CorruptState as error:
            return str(error)
        return None

    def reader(self) -> sqlite3.Connection:
        self._require_files()
        self.flush()
        with self._os_errors:
            # Not a pooled connection, which `restore` and `close` would wait for.
            connection = database.connect(self._path, mode="ro")
            connection.execute("BEGIN")
            database.position(connection)  # the transaction begins with the first read
        return connection

    def hash_later(self) -> Callable[[], int]:
        connection = self.reader()

        def compute() -> int:
            with self._os_errors, closing(connection):
                connection.set_progress_handler(self._must_stop, _PROGRESS_STEPS)
                return content_hash(connection, formats.hashed_tables(connection, self._tables))

        # A node that stops may never call it.
        weakref.finalize(compute, connection.close).atexit = False
        return compute

    def keep(self, context: bytes) -> None:
        with self._os_errors:
            self._batches.keep(context)

    def snapshot(self, path: Path) -> int:
        """Copy the state to a SQLite file without a write-ahead log. `close` aborts this."""
        if path.exists():
            raise FileExistsError(errno.EEXIST, "the snapshot file already exists", str(path))
        self.flush()
        with OSErrors(path, self._path):
            with (
                self._readers.connection()
                if self.lost_file()
                else closing(database.connect(self._path, mode="ro"))
            ) as source:
                try:
                    watch = copies.SnapshotSyncer(path, self._must_stop)
                    source.set_progress_handler(watch, _PROGRESS_STEPS)
                    # This reads in its own transaction, which blocks no writer in WAL mode.
                    source.execute("VACUUM INTO ?", (str(path),))
                except sqlite3.Error:
                    path.unlink(missing_ok=True)
                    Path(f"{path}-journal").unlink(missing_ok=True)
                    raise
                finally:
                    source.set_progress_handler(None, 0)
            if self._syncing is not None:
                # Pages whose writing has failed are still in memory, and would be in the copy.
                self._syncing.sync()
            copy = database.connect(path, mode="ro", immutable=True)
            try:
                return database.position(copy)[0]
            finally:
                copy.close()

    def verify(self, path: Path) -> int:
        """Check every byte of the snapshot, and return its index."""
        with _as_snapshot(path):
            return copies.verify(path, self._tables)

    def format_of(self, path: Path) -> int | None:
        return database.format_of(path, self._tables)

    def restore(self, path: Path) -> None:
        """Replace the state by a snapshot. A crash leaves the old state, the new one, or none."""
        if not path.is_file():
            raise ValueError(f"{path} is not a snapshot of the state: there is no such file")
        try:
            # Verify the copy rather than the original, because the copy is what will be used.
            with _as_snapshot(path):
                copies.copy(path, self._incoming, self._tables)
                copies.verify(self._incoming, self._tables, path)
            with self._os_errors, self._readers.paused(), self._batches.lock, self._replacing:
                remove(self._path)
                # SQLite notices that its file is gone, and does not touch the next one at its path.
                self._batches.close()
                if self._syncing is not None:
                    self._syncing.close()
                database.rename(self._incoming, self._path)
                self._open()
        finally:
            remove(self._incoming)
        with suppress(StateError):
            self._read_flushed([])  # like `check`, keep a reader open in case the file is deleted
        logger.debug("restored the state from %s, index %d", path, self.last_applied)

    def scratch(self) -> SqliteState:
        return SqliteState(self._path.parent, self._make_tables, durable=False)

    def knows(self, body: bytes) -> bool:
        return self._tables.knows(body)

    def describe(self, body: bytes) -> str:
        return self._tables.describe(body)

    def close(self) -> None:
        """Make the state durable. If that fails, the file is discarded (StateLost)."""
        if self._closed:
            return
        self._closed = True
        self._readers.close()
        try:
            with suppress(StateError):  # the log has these entries
                self.flush()
        finally:
            self._batches.close()
            if self._syncing is None:
                remove(self._path)
            else:
                with closing(self._syncing):
                    self._syncing.sync()

    def interrupt(self) -> None:
        self._interrupted = True

    def _must_stop(self) -> bool:
        """Return whether to abort. SQLite calls this regularly while it reads the whole state."""
        return self._interrupted or self._closed


@contextmanager
def _as_snapshot(path: Path) -> Iterator[None]:
    try:
        yield
    except CorruptState as error:
        raise ValueError(f"{path} is not a snapshot of the state: {error}") from error
