"""Runs raftd, and keeps the longest turn of its event loop in the file $LONGEST_TURN.

The file has one double, in seconds. A turn lasts from one wait for sockets to the next.
"""

import mmap
import os
import runpy
import time
from functools import partial

import trio


class Turns(trio.abc.Instrument):
    def __init__(self, path):
        self._longest = memoryview(mmap.mmap(os.open(path, os.O_RDWR), 8)).cast("d")
        self._began = float("inf")

    def after_io_wait(self, timeout):
        self._began = time.monotonic()

    def before_io_wait(self, timeout):
        if (took := time.monotonic() - self._began) > self._longest[0]:
            self._longest[0] = took


if __name__ == "__main__":
    trio.run = partial(trio.run, instruments=[Turns(os.environ["LONGEST_TURN"])])
    runpy.run_module("raftd", run_name="__main__")
