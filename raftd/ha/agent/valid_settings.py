"""Keeps an invalid settings file from changing the behavior of an agent.

`validate` makes a reload fail. `choose` gives a new agent process the last valid settings, and
`persist` saves them for the next boot.
"""

from __future__ import annotations

import json
import os
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from raftd.errors import CallFailed, Invalid
from raftd.ha.agent.queue import Queue
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.margins import Margins
from raftd.ha.local import settings
from raftd.ha.local.files import Files
from raftd.ha.local.settings import Settings

_NODE_S = 0.2
"""How long a new process waits for the node's verdict. Nothing renews its lease meanwhile."""


def validate(queue: Queue, files: Files, timeout_s: float) -> dict[str, Any]:
    """Return the decoded settings file. Raises Failure if it is invalid, or if it changes the times
    of an existing agent to values that the node rejects."""
    table = settings.read(queue.unit)
    saved_lease = files.load_lease()
    chosen = settings.from_table(table)
    previous = _last_valid(files) or saved_lease
    # The node need not be asked about the default times, or about those that are already in use.
    if previous is not None and chosen.margins not in {Margins(), previous.margins}:
        margins = chosen.margins_for([unit.name for unit in files.members()])
        try:
            queue.try_session(margins.ttl_s, margins.term_s, timeout_s)
        except Invalid as error:
            raise Failure(f"{settings.path_of(queue.unit)}: {error}", ExitCode.USAGE) from None
        except CallFailed:
            pass  # a reload must also work while the node is down
    return table


def choose(queue: Queue, files: Files, log: Callable[[str], None]) -> Settings:
    """Return the settings for this process. Raises Failure if no valid ones are known."""
    try:
        table = validate(queue, files, _NODE_S)
    except Failure as failure:
        if (last := _last_valid(files)) is None:
            raise
        log(f"<4>using the last valid settings: {failure}")
        files.save_state("settings", _last_text(files))
        return last
    files.save_state("settings", json.dumps(table))
    return settings.from_table(table)


def persist(unit: str, files: Files) -> None:
    """Save the settings in use durably, or the defaults if their file was deleted. This accesses
    the disk. Raises OSError."""
    if text := files.state("settings"):
        has_file = os.path.lexists(settings.path_of(unit))
        files.save_settings(text if has_file else "{}")


def _last_text(files: Files) -> str:
    return files.state("settings") or files.saved_settings()


def _last_valid(files: Files) -> Settings | None:
    with suppress(ValueError):
        table = json.loads(_last_text(files))
        if isinstance(table, dict):
            return settings.from_table(table)
    return None
