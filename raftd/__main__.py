"""Starts raftd, also for `python -m raftd`. Ctrl-C during its imports exits quietly."""

import sys

from raftd.interrupts import INTERRUPTED, ExitOnInterrupt


def main() -> None:
    try:
        with ExitOnInterrupt():
            from raftd.cli import main as run_command  # noqa: PLC0415
        run_command()
    except KeyboardInterrupt:
        sys.exit(INTERRUPTED)


if __name__ == "__main__":
    main()
