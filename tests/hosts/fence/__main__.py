"""Runs the tests of this folder. The arguments are passed to pytest."""

import os
import sys
from pathlib import Path

import pytest

if __name__ == "__main__":
    os.environ["RAFTD_FENCE"] = "1"
    sys.exit(pytest.main(["-s", str(Path(__file__).parent), *sys.argv[1:]]))
