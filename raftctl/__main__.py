"""Starts raftctl, also for `python -m raftctl`. Ctrl-C during its imports exits quietly."""

import sys

from raftd.interrupts import INTERRUPTED, ExitOnInterrupt


def main() -> int:
    try:
        with ExitOnInterrupt():
            from raftctl.cli import main as run_command  # noqa: PLC0415
        return run_command()
    except KeyboardInterrupt:
        return INTERRUPTED


if __name__ == "__main__":
    sys.exit(main())
