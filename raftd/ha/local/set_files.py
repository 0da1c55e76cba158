"""`SetFiles`: what the discovery of a set reads from and writes to the disk.

If the disk hangs, the discovery continues with what was read before, and is repeated later.
"""

from __future__ import annotations

import math

from raftd.ha.base.background import IO_TIMEOUT_S
from raftd.ha.base.wait import Wait
from raftd.ha.local.files import Files
from raftd.ha.local.host import Host
from raftd.ha.systemd.storage import Storage
from raftd.ha.systemd.unit_set import SetUnit


class SetFiles:
    """`hints`, `others`, `members` and `is_enabled` have the results of `Files` as of `read`."""

    def __init__(self, host: Host, files: Files) -> None:
        self._host = host
        self._files = files
        self.hints: dict[str, set[str]] = {}
        self.others: dict[str, list[SetUnit]] = {}
        self.members = files.members()
        self.is_enabled = False
        self._generation: int | None = None
        """`Files.generation` when `hints` was read."""
        self.has_timed_out = False
        """The last `read`, or the `save` after it, did not finish in time."""

    def read(self, wait: Wait, generation: int) -> None:
        """Read the files. The first call waits indefinitely, because nothing is known yet."""
        files, hints = self._files, self.hints if generation == self._generation else None
        while True:
            try:
                self.hints, self.others, self.members, self.is_enabled = self._host.etc.call(
                    lambda: (
                        files.hints() if hints is None else hints,
                        files.other_sets(),
                        files.members(),
                        files.is_enabled(),
                    ),
                    wait,
                    math.inf if self._generation is None else IO_TIMEOUT_S,
                )
                self._generation, self.has_timed_out = generation, False
            except OSError:
                self.has_timed_out = True
            if self._generation is not None:
                return
            wait()

    def save(
        self, wait: Wait, members: list[SetUnit], users: dict[str, str], storage: Storage
    ) -> bool:
        """Return False if the set must be read and validated again: see `Files.save`."""
        files, others = self._files, self.others

        def write() -> bool:
            files.save_users(users)
            files.save_storage(storage)
            return files.save(members, others)

        try:
            files.update_members(members)
            files.register()
            return self.has_timed_out or self._host.etc.call(write, wait)
        except OSError as error:
            self.has_timed_out |= isinstance(error, TimeoutError)
            self._host.log(f"cannot save the set, so its start guards may be outdated: {error}")
            return True
