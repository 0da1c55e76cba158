"""`install_trial` writes the configuration of the trial node, which the package installs."""

from __future__ import annotations

import hashlib
from pathlib import Path

from tests.support.paths import REPOSITORY

TRIAL = REPOSITORY / "etc" / "node1.toml"


def install_trial(directory: Path) -> Path:
    """Write the file as debian/raftd.postinst does on a new host."""
    file = directory / "node1.toml"
    text = f"{TRIAL.read_text()}# A comment.\n"
    file.write_text(f"{text}# {hashlib.sha256(text.encode()).hexdigest()}\n")
    return file
