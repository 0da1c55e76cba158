"""How a program identifies itself as the holder of a lock."""

import os
import sys

import pytest

from raftd.client.locks import this_process


@pytest.mark.parametrize(("script", "program"), [("/opt/backup.py", "backup.py"), ("", "python3")])
def test_the_holder_is_the_script_or_else_the_interpreter(monkeypatch, script, program):
    monkeypatch.setattr(sys, "argv", [script])
    monkeypatch.setattr(sys, "executable", "/usr/bin/python3")
    assert this_process() == f"{os.getpid()} {program}"
