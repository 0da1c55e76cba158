"""Runs raftd, and reports each call in which its event loop could wait for a disk.

While direct leases exist, the loop's thread must not:

* call into SQLite, or into the operating system with the path or the descriptor of a file on disk;
* take a lock that any thread ever holds during such a call.

A profile hook sees every call of a C function, so no place in raftd needs to be listed. Each
violation prints a traceback, which fails the test of a `Cluster`. $GUARD_FILE switches the check on
by existing: the test knows that it holds a lease, whatever the node believes.
"""

import _io
import fcntl
import gc
import inspect
import os
import sqlite3
import stat
import sys
import threading
import time
import traceback
from contextlib import suppress

from tests.support import late_imports

_IN_MEMORY = ("/proc/", "/sys/", "/dev/", "/memfd:")
_FIRST_PARAMETERS = {"path", "fd", "src", "out_fd"}
_fstat, _readlink, _access, _write = os.fstat, os.readlink, os.access, os.write
_LOOP = threading.get_ident()
is_on = False
held = {}
"""For each thread, where the locks that it holds were created."""
held_during_io, taken_in_loop, reported = set(), set(), set()


def report(what):
    frames = [each for each, _ in traceback.walk_stack(sys._getframe(1))]
    places = [f"  {x.f_code.co_filename}:{x.f_lineno} {x.f_code.co_name}" for x in frames[:12]]
    if (text := "\n".join([f"Traceback: the event loop {what}", *places, ""])) not in reported:
        reported.add(text)
        _write(2, text.encode())


def check_locks():
    for place in held_during_io & taken_in_loop - reported:
        reported.add(place)
        report(f"takes the lock from {place}, which a thread holds during I/O")


def disk_access(what):
    if is_on and threading.get_ident() == _LOOP:
        report(f"calls {what}")
    elif is_on and (locks := held.get(threading.get_ident())):
        held_during_io.update(locks)
        check_locks()


def file_access(name, target):
    with suppress(OSError, TypeError, ValueError):
        if isinstance(target := getattr(target, "fileno", lambda: target)(), int):
            if stat.S_IFMT(_fstat(target).st_mode) not in {stat.S_IFREG, stat.S_IFDIR}:
                return
            target = _readlink(f"/proc/self/fd/{target}")
        if not os.fsdecode(target).startswith(_IN_MEMORY):
            disk_access(f"{name} on {target}")


def profile(_frame, event, function):
    if event == "c_call":
        owner = function.__self__
        if isinstance(owner, (sqlite3.Connection, sqlite3.Cursor, sqlite3.Blob)):
            disk_access(f"SQLite's {function.__name__}")
        elif isinstance(owner, _io._IOBase) and function.__name__ != "fileno":
            file_access(function.__name__, owner)
        elif function.__module__ in {"pwd", "grp", "_sqlite3"}:
            disk_access(function.__name__)


def audit(event, arguments):
    if event in {"open", "ctypes.dlopen", "import"}:
        file_access(event, arguments[0])


class Function:
    """Wraps a system call, because the profile hook does not see arguments."""

    def __init__(self, function):
        self._function = function

    def __call__(self, *arguments, **more):
        file_access(self._function.__name__, next(iter([*arguments, *more.values()]), "."))
        return self._function(*arguments, **more)


class Lock:
    def __init__(self, lock, place):
        self._lock, self._place = lock, place

    def __getattr__(self, name):
        return getattr(self._lock, name)

    def acquire(self, blocking=True, timeout=-1):
        if is_on and blocking and threading.get_ident() == _LOOP:
            taken_in_loop.add(self._place)
            check_locks()
        if has_lock := self._lock.acquire(blocking, timeout):
            held.setdefault(threading.get_ident(), []).append(self._place)
        return has_lock

    def release(self, *_):
        held[threading.get_ident()].remove(self._place)
        self._lock.release()

    __enter__, __exit__ = acquire, release


def _tracked(make):
    def create(*arguments):
        caller = sys._getframe(1)
        if not caller.f_globals["__name__"].startswith(("raftd", "logging")):
            return make(*arguments)
        return Lock(make(*arguments), f"{caller.f_code.co_filename}:{caller.f_lineno}")

    return create


def _follow_switch():
    global is_on  # noqa: PLW0603
    while True:
        is_on = _access(os.environ["GUARD_FILE"], os.F_OK)
        time.sleep(0.05)


def _prevent_garbage_collection():
    """Switch off automatic and explicit collections, which the profile hook makes unsafe.

    If Debian 12's Python 3.11.2 resumes a generator or coroutine under a profile hook, a collection
    can follow stale pointers on its stack and crash the process. Python 3.11.3 fixes this:
    https://github.com/python/cpython/issues/101975"""
    gc.disable()
    gc.collect = lambda: 0


def install():
    _prevent_garbage_collection()
    for module in (os, fcntl):
        for name, function in inspect.getmembers(module, inspect.isbuiltin):
            first = (function.__text_signature__ or "").replace("=", ",").strip("()").split(",")
            if name != "fspath" and _FIRST_PARAMETERS & {*map(str.strip, first[:3])}:
                setattr(module, name, Function(function))
    for name in ("Lock", "RLock", "Condition"):
        setattr(threading, name, _tracked(getattr(threading, name)))
    threading.Thread(target=_follow_switch, daemon=True).start()
    sys.addaudithook(audit)
    threading.setprofile(profile)
    sys.setprofile(profile)


if __name__ == "__main__":
    install()
    late_imports.run_node()
