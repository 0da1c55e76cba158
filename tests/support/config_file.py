"""Configuration files for tests: some valid texts, and functions that load any text."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftd.config.config import Config, ConfigError, load

ALONE = '[members]\nnode1 = ""\n'
ONE = '[members]\nnode1 = "tls+tcp://192.0.2.1:7001"\n'
THREE = ONE + 'node2 = "tls+tcp://192.0.2.2:7001"\nnode3 = "tls+tcp://192.0.2.3:7001"\n'


def problems(file: Path, text: str | bytes) -> list[str]:
    """Return the problems of a file with this content, without the file's name."""
    file.write_bytes(text.encode() if isinstance(text, str) else text)
    with pytest.raises(ConfigError) as raised:
        load(file)
    assert str(raised.value) == "\n".join(raised.value.problems)
    for line in raised.value.problems:
        assert line.startswith(f"{file}: ")
        assert "; " in line or "?" in line, "says what to do"
    return [line.removeprefix(f"{file}: ") for line in raised.value.problems]


def problem(file: Path, text: str | bytes) -> str:
    found = problems(file, text)
    assert len(found) == 1, found
    return found[0]


def loaded(file: Path, text: str) -> Config:
    file.write_text(text)
    return load(file)
