"""`decode`: the tables of a configuration file's text. Raises ValueError with a sentence."""

from __future__ import annotations

import re
import tomllib
from typing import Any

from raftd import toml_file

_LIMITS = re.compile(r"^[ \t]*\[[ \t]*limits[ \t]*\]", re.MULTILINE)


def decode(text: str) -> dict[str, Any]:
    return toml_file.decode(text, _tables)


def _tables(text: str) -> dict[str, Any]:
    """Unlike in TOML, [limits] may come again. The file of a new member has the cluster's limits
    only if they are not the default, and adding others must work either way."""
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
