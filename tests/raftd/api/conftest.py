import os
from types import SimpleNamespace

import pytest


@pytest.fixture
def free_mib(monkeypatch):
    """Sets the free space of a disk of 10,000 MiB, so that the real one does not matter."""
    disk = SimpleNamespace(f_frsize=1 << 20, f_blocks=10_000, f_bavail=1100, f_flag=0, f_files=0)
    monkeypatch.setattr(os, "statvfs", lambda _: disk)
    return lambda free: setattr(disk, "f_bavail", free)
