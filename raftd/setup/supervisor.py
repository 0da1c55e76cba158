"""`supervise`: runs several processes in the foreground, and shows their output with their names.

It restarts no process. A signal stops them one after another, so that a leader can transfer
leadership to the remaining nodes. A second signal kills them. If this process is killed, the kernel
stops its children (prctl(2), PR_SET_PDEATHSIG).
"""

from __future__ import annotations

import ctypes
import os
import signal
import subprocess
import sys
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import suppress
from pathlib import Path

import click
import msgspec
import trio

from raftd.exit_status import MEANINGS

STOP_EACH_S = 3.0
STOP_ALL_S = 10.0
MAX_LINE_BYTES = 64 << 10
_COLOURS = ("cyan", "green", "yellow", "magenta", "blue", "red")
_PR_SET_PDEATHSIG = 1


class Child(msgspec.Struct, frozen=True):
    """A process to start. `about` is shown when it has started."""

    name: str
    command: Sequence[str]
    about: str


def supervise(children: Sequence[Child]) -> int:
    """Run `children` until they have all exited; SIGINT, SIGTERM or SIGHUP stops them.

    Returns the exit status: 0 if a signal stopped them and all exited normally, otherwise 1.
    """
    return trio.run(_Supervisor(children).run)


class _Process:
    """A child that was started."""

    def __init__(self, child: Child, prefix: str) -> None:
        self.name = child.name
        self.prefix = prefix
        self.ended = trio.Event()
        self.failed = False
        self._popen = subprocess.Popen(  # noqa: S603 - our own command
            child.command,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            env=os.environ | {"PYTHONPATH": _import_path()},
            start_new_session=True,  # Ctrl-C reaches only this process
            preexec_fn=_end_with(os.getpid()),  # noqa: PLW1509 - there are no threads
        )
        assert self._popen.stdout is not None
        self.output = trio.lowlevel.FdStream(os.dup(self._popen.stdout.fileno()))
        self._popen.stdout.close()

    @property
    def pid(self) -> int:
        return self._popen.pid

    def send(self, number: signal.Signals) -> None:
        self._popen.send_signal(number)

    async def wait(self) -> int:
        """Wait for the exit status, or the negated number of the signal that killed the process."""
        # Not every Python has os.pidfd_open. Only this thread reaps the child, so `send` cannot
        # signal another process that has reused the PID.
        with suppress(ChildProcessError):  # `send` has already reaped the child
            await trio.to_thread.run_sync(
                os.waitid, os.P_PID, self.pid, os.WEXITED | os.WNOWAIT, abandon_on_cancel=True
            )
        return self._popen.wait()


class _Supervisor:
    def __init__(self, children: Sequence[Child]) -> None:
        self._children = children
        self._width = max(len("cluster"), *(len(child.name) for child in children))
        self._processes: list[_Process] = []
        self._stop = trio.Event()

    async def run(self) -> int:
        numbers = [signal.SIGINT, signal.SIGTERM]
        if signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:  # nohup(1) ignores it
            numbers.append(signal.SIGHUP)
        with trio.open_signal_receiver(*numbers) as signals:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._handle_signals, signals)
                nursery.start_soon(self._stop_on_request)
                async with trio.open_nursery() as watchers:
                    for number, child in enumerate(self._children):
                        process = _Process(child, self._prefix(child.name, number))
                        self._processes.append(process)
                        self._log(f"{child.name} started, pid {process.pid}: {child.about}")
                        watchers.start_soon(self._watch, process)
                nursery.cancel_scope.cancel()
        if not self._stop.is_set():
            self._log("all nodes have exited")
            return 1
        return int(any(process.failed for process in self._processes))

    async def _handle_signals(self, signals: AsyncIterator[int]) -> None:
        async for number in signals:
            if self._stop.is_set():
                self._kill_the_rest("is being killed")
                continue
            self._log(f"{signal.Signals(number).name}: stopping all nodes; repeat it to kill them")
            self._stop.set()

    async def _stop_on_request(self) -> None:
        await self._stop.wait()
        for process in self._processes:
            if not process.ended.is_set():
                process.send(signal.SIGTERM)
                with trio.move_on_after(STOP_EACH_S):
                    await process.ended.wait()
        with trio.move_on_after(STOP_ALL_S):
            for process in self._processes:
                await process.ended.wait()
        self._kill_the_rest(f"did not stop within {STOP_ALL_S:.0f} s: killed")

    def _kill_the_rest(self, why: str) -> None:
        for process in self._processes:
            if not process.ended.is_set():
                self._log(f"{process.name} {why}")
                process.failed = True
                process.send(signal.SIGKILL)

    async def _watch(self, process: _Process) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._relay, process)
            status = await process.wait()
            nursery.cancel_scope.deadline = trio.current_time() + 1  # what is left in the pipe
        process.failed |= self._stop.is_set() and status not in {0, -signal.SIGTERM}
        process.ended.set()
        self._log(f"{process.name} {_describe_exit(status)}")

    async def _relay(self, process: _Process) -> None:
        rest = b""
        async with process.output:
            async for chunk in process.output:
                *lines, rest = (rest + chunk).split(b"\n")
                if len(rest) > MAX_LINE_BYTES:
                    lines = [*lines, rest]
                    rest = b""
                for line in lines:
                    self._write(process.prefix, line.decode(errors="replace"))
        if rest:
            self._write(process.prefix, rest.decode(errors="replace"))

    def _prefix(self, name: str, number: int | None) -> str:
        text = f"{name:{self._width}} |"
        return text if number is None else click.style(text, fg=_COLOURS[number % len(_COLOURS)])

    def _log(self, message: str) -> None:
        self._write(click.style(self._prefix("cluster", None), bold=True), message)

    def _write(self, prefix: str, line: str) -> None:
        """Write to stdout, in colour if that is a terminal. Stop all nodes if nobody reads it."""
        try:
            click.echo(f"{prefix} {line}", color=False if "NO_COLOR" in os.environ else None)
        except OSError:
            null = os.open(os.devnull, os.O_WRONLY)
            os.dup2(null, sys.stdout.fileno())
            os.close(null)
            self._stop.set()


def _describe_exit(status: int) -> str:
    if status == 0:
        return "stopped"
    if status < 0:
        return f"was killed by {signal.Signals(-status).name}"
    return f"exited with status {status} ({MEANINGS.get(status, 'unexpected failure')})"


def _import_path() -> str:
    """Return PYTHONPATH for a child, so that it imports the same files as this process."""
    own = str(Path(__file__).parents[2])
    rest = os.environ.get("PYTHONPATH")
    return os.pathsep.join([own, rest] if rest else [own])


def _end_with(parent: int) -> Callable[[], None]:
    """Return a `preexec_fn` that makes the kernel send the child SIGTERM when `parent` dies."""
    prctl = ctypes.CDLL(None).prctl

    def set_it() -> None:
        prctl(_PR_SET_PDEATHSIG, signal.SIGTERM)
        if os.getppid() != parent:  # it has died already
            os._exit(1)

    return set_it
