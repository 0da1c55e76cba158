"""`SetFiles`: what the discovery of a set reads from and writes to the disk.

If the disk hangs, the discovery continues with what was read before, and is repeated later.
"""

from __future__ import annotations

import math
from contextlib import suppress

from raftd.ha.base.background import IO_TIMEOUT_S
from raftd.ha.base.strict_files import Unreadable
from raftd.ha.base.wait import Wait
from raftd.ha.local.files import Files
from raftd.ha.local.host import Host
from raftd.ha.systemd.storage import Storage
from raftd.ha.systemd.unit_set import SetUnit

_Hints = dict[str, set[str]]
_Sets = dict[str, list[SetUnit]]


class SetFiles:
    """Accesses the files in a background thread, and keeps the results of the last `read`.

    The methods call `wait` meanwhile, through which the agent keeps its lease's deadline."""

    def __init__(self, host: Host, files: Files) -> None:
        self._host = host
        self._files = files
        self.hints: _Hints = {}
        """Maps a unit to the units whose files mention it: see `Files.hints`."""
        self.others: _Sets = {}
        """The saved members of this host's other sets, by their elected units."""
        self.members = files.initial_members()
        """The saved members of this set."""
        self.is_enabled = False
        """Whether this set's agent starts at boot."""
        self._generation: int | None = None
        """`Files.generation` when `hints` was read. None until the first `read` has succeeded."""
        self.has_timed_out = False
        """The last `read`, or the `save` after it, did not finish in time, or the `read` failed."""

    def read(self, wait: Wait, generation: int) -> None:
        """Read the files. `generation` is a number that changes whenever systemd is reloaded.

        If the read fails or times out, the previous results stay. The first call has no previous
        results, so it has no timeout, and retries until it succeeds."""
        files = self._files
        # Scanning all unit files is expensive, so it is repeated only after a reload of systemd.
        known_hints = self.hints if generation == self._generation else None
        known_members = self.members

        def read_files() -> tuple[_Hints, _Sets, list[SetUnit], bool]:
            hints = files.hints() if known_hints is None else known_hints
            members = known_members
            with suppress(Unreadable):  # `save` replaces this set's own file.
                members = files.members()
            return hints, files.other_sets(), members, files.is_enabled()

        is_first = self._generation is None
        timeout_s = math.inf if is_first else IO_TIMEOUT_S
        while True:
            try:
                results = self._host.etc.call(read_files, wait, timeout_s)
                break
            except OSError as error:
                self.has_timed_out = True
                if isinstance(error, Unreadable):
                    self._host.report_status(f"cannot examine this host's other sets: {error}")
            if not is_first:
                return
            wait()
        self.hints, self.others, self.members, self.is_enabled = results
        self._generation = generation
        self.has_timed_out = False

    def save(
        self, wait: Wait, members: list[SetUnit], users: dict[str, str], storage: Storage
    ) -> bool:
        """Register the agent, and save the units that need start guards: the set's `members`, the
        other `users` of its mounts, and its `storage`.

        Return False if another set has changed since `read`. The caller must then read and validate
        the set again. A failure to write is only logged, and returns True."""
        files = self._files
        others = self.others

        def write() -> bool:
            files.save_users(users)
            files.save_storage(storage)
            return files.save(members, others)

        try:
            # These two calls use only /run, so they cannot hang.
            files.update_members(members)
            files.register()
            if self.has_timed_out:
                return True  # The discovery is repeated when the disk responds again.
            return self._host.etc.call(write, wait)
        except OSError as error:
            if isinstance(error, TimeoutError):
                self.has_timed_out = True
            self._host.log(f"cannot save the set, so its start guards may be outdated: {error}")
            return True
