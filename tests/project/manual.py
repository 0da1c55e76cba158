"""Lists the pages of the manual, and extracts their code blocks."""

from __future__ import annotations

import re
from pathlib import Path

from tests.support.paths import REPOSITORY

README = REPOSITORY / "README.md"
TUTORIAL = REPOSITORY / "docs/tutorials/local-cluster.md"
PAGES = (README, *sorted(set(REPOSITORY.glob("docs/**/*.md")) - {TUTORIAL}), TUTORIAL)
"""The tutorial comes last, because it kills a node."""

BLOCK = re.compile(r"^ *```(\w+)\n(.*?)^ *```$", re.MULTILINE | re.DOTALL)


def blocks(page: Path, language: str) -> list[str]:
    """Return the text of each code block of the page that has this language."""
    return [text for kind, text in BLOCK.findall(page.read_text()) if kind == language]
