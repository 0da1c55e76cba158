"""Starts raftctl, also for `python -m raftctl`. Ctrl-C prints no traceback at any time."""

import sys

from raftd.interrupts import INTERRUPTED, ExitOnInterrupt


def main() -> int:
    try:
        with ExitOnInterrupt():
            from raftctl import cli  # noqa: PLC0415
        return cli.main()
    except KeyboardInterrupt:
        return INTERRUPTED


if __name__ == "__main__":
    sys.exit(main())
