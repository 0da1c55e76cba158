"""Starts raftd, also for `python -m raftd`. Ctrl-C prints no traceback at any time."""

import sys

from raftd.interrupts import INTERRUPTED, ExitOnInterrupt


def main() -> None:
    try:
        with ExitOnInterrupt():
            from raftd import cli  # noqa: PLC0415
        cli.main()
    except KeyboardInterrupt:
        sys.exit(INTERRUPTED)


if __name__ == "__main__":
    main()
