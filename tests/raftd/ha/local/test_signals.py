"""The agent acts on each signal that it receives, and on no other."""

import signal
import subprocess
import sys
import time

import pytest

pytestmark = pytest.mark.system
PROGRAM = """
import sys
from raftd.ha.local.host import Host
host = Host()
print("pausing", flush=True)
print(host.pause(float(sys.argv[1])), host.must_exit, host.must_reload)
"""


def start_pause(seconds):
    command = [sys.executable, "-c", PROGRAM, str(seconds)]
    process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
    assert process.stdout.readline() == "pausing\n"
    return process


@pytest.mark.parametrize(
    ("number", "expected"),
    [
        (None, "False False False"),
        (signal.SIGURG, "False False False"),
        (signal.SIGCHLD, "True False False"),
        (signal.SIGTERM, "True True False"),
        (signal.SIGHUP, "True False True"),
    ],
)
def test_a_pause_ends_with_a_signal_or_an_overdue_timeout(number, expected):
    with start_pause(3600 if number else -1) as process:
        if number:
            process.send_signal(number)
        assert process.stdout.read().strip() == expected


def test_a_freeze_beyond_the_timeout_is_not_a_signal():
    with start_pause(1) as process:
        time.sleep(0.3)
        process.send_signal(signal.SIGSTOP)
        time.sleep(1.2)
        process.send_signal(signal.SIGCONT)
        assert process.stdout.read().strip() == "False False False"
