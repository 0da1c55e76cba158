"""Decodes the text of a configuration file. Raises ValueError with a message for the user."""

from __future__ import annotations

import re
import tomllib
from typing import Any

from raftd import toml_file

_LIMITS = re.compile(r"^[ \t]*\[[ \t]*limits[ \t]*\]", re.MULTILINE)


def decode(text: str) -> dict[str, Any]:
    return toml_file.decode(text, _tables)


def _tables(text: str) -> dict[str, Any]:
    """Parse TOML, but allow the [limits] table to be repeated.

    The generated file of a new member has [limits] only if the cluster's limits are not the
    defaults. Appending a [limits] table must work in both cases."""
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        if "('limits',) twice" not in str(error):
            raise
        top = tomllib.loads(_LIMITS.sub('[["[limits]"]]', text))
        limits = top.setdefault("limits", {})
        for more in top.pop("[limits]", ()):
            if not isinstance(limits, dict) or limits.keys() & more.keys():
                raise
            limits.update(more)
        return top
