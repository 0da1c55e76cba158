"""Reports each module that a process imports after its startup. As a program, this runs raftd.

An upgrade of Debian removes the standard library of a running process. Each report on standard
error begins with "Traceback", which fails the test of a `Cluster`. This module imports almost
nothing itself, because that would hide the same imports by the product.
"""

import gc
import os
import sys


class _Finder:
    @staticmethod
    def find_spec(name, *_):
        lines, frame = [f"Traceback: {name} is imported after startup\n"], sys._getframe()
        while (frame := frame.f_back) and len(lines) < 12:
            lines.append(f"  {frame.f_code.co_filename}:{frame.f_lineno}\n")
        os.write(2, "".join(lines).encode())


def report_from(owner, name):
    """Treat the first call of the function `owner.name` as the end of the startup."""
    function = getattr(owner, name)

    def call(*arguments, **more):
        setattr(owner, name, function)
        sys.meta_path.insert(0, _Finder)
        return function(*arguments, **more)

    setattr(owner, name, call)


def run_node():
    from raftd.cli import main  # noqa: PLC0415

    report_from(gc, "freeze")  # just before the event loop starts
    main()


if __name__ == "__main__":
    run_node()
