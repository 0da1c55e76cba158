"""A root directory for the watchdog daemon, and a FIFO in it that stands for the watchdog."""

import os

import pytest


@pytest.fixture
def top(tmp_path):
    for each in ("dev", "run/raftd-elect", "etc/raftd/elected", "sys/dev/char/1:3", "proc"):
        (tmp_path / each).mkdir(parents=True)
    return tmp_path


@pytest.fixture
def fifo(top):
    os.mkfifo(top / "dev/dog")
    with os.fdopen(os.open(top / "dev/dog", os.O_RDWR | os.O_NONBLOCK), "rb", 0) as file:
        yield file
