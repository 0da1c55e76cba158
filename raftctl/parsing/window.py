"""The maintenance window: the hours of the day in which hosts may reboot."""

from __future__ import annotations

import re
import time
from typing import NamedTuple

import click
from click.shell_completion import CompletionItem

_NEVER = "never"
_EXAMPLE = "02:00-05:00"
_PATTERN = re.compile(r"(\d\d?):([0-5]\d)-(\d\d?):([0-5]\d)")
_DAY = 24 * 60


class Window(NamedTuple):
    """A daily window, in minutes after midnight in local time. It may span midnight."""

    begin: int
    end: int

    def contains(self, seconds: float) -> bool:
        """Return whether the Unix time `seconds` is inside the window."""
        local = time.localtime(seconds)
        minute = local.tm_hour * 60 + local.tm_min
        if self.begin <= self.end:
            return self.begin <= minute < self.end
        return minute >= self.begin or minute < self.end


def parse(text: str) -> Window:
    """Parse HH:MM-HH:MM or "never". Raises click.BadParameter."""
    if text.lower() == _NEVER:
        return Window(0, 0)
    if match := _PATTERN.fullmatch(text):
        hour, minute, last_hour, last_minute = map(int, match.groups())
        window = Window(hour * 60 + minute, last_hour * 60 + last_minute)
        if max(window) <= _DAY and window.begin != window.end:
            return window
    raise click.BadParameter(f"{text!r} is not a time window such as {_EXAMPLE}, or {_NEVER}.")


def complete(_ctx: click.Context, _option: click.Parameter, start: str) -> list[CompletionItem]:
    return [CompletionItem(text) for text in (_EXAMPLE, _NEVER) if text.startswith(start)]
