"""The top level of raftctl: runs one command, prints any error, and returns the exit status."""

from __future__ import annotations

import gc
import os
import sys
import warnings
from collections.abc import Sequence

import click

from raftctl.output.command_connection import CommandConnection
from raftctl.parsing import suggestions
from raftctl.parsing.options import Group
from raftd import __version__
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure, ReaderGone
from raftd.ha.base.text import clean

_COMMANDS = {
    "Monitoring and troubleshooting": {
        "status": "raftctl.commands.monitoring.status:status",
        "doctor": "raftctl.commands.monitoring.doctor:doctor",
        "mute": "raftctl.commands.monitoring.mute:mute",
        "unmute": "raftctl.commands.monitoring.mute:unmute",
        "explain": "raftctl.commands.monitoring.explain:explain",
        "events": "raftctl.commands.monitoring.events:events",
        "top": "raftctl.commands.monitoring.top:top",
        "metrics": "raftctl.commands.monitoring.metrics:metrics",
    },
    "Services and jobs": {
        "units": "raftctl.commands.ha.units:units",
        "disks": "raftctl.commands.ha.disks:disks",
        "once": "raftctl.commands.ha.once:once",
        "jobs": "raftctl.commands.ha.jobs:jobs",
        "setup": "raftctl.commands.ha.setup:setup",
        "elect": "raftctl.commands.ha.elect:elect",
    },
    "Host maintenance": {
        "drain": "raftctl.commands.ha.drain:drain",
        "undrain": "raftctl.commands.ha.drain:undrain",
        "restart": "raftctl.commands.ha.restart:restart",
        "reboot": "raftctl.commands.ha.reboot:reboot",
    },
    "Keys and locks": {
        "kv": "raftctl.commands.store.kv:kv",
        "lock": "raftctl.commands.store.lock:lock",
        "locks": "raftctl.commands.store.locks:locks",
    },
    "Raft log and backups": {
        "log": "raftctl.commands.store.log:log",
        "snapshot": "raftctl.commands.store.snapshot:snapshot",
        "state": "raftctl.commands.store.state:state",
    },
    "Cluster administration": {
        "init": "raftctl.commands.cluster.init:init",
        "members": "raftctl.commands.cluster.members:members",
        "leader": "raftctl.commands.cluster.leader:leader",
        "clients": "raftctl.commands.cluster.clients:clients",
        "reseed": "raftctl.commands.cluster.reseed:reseed",
        "reload": "raftctl.commands.cluster.reload:reload",
        "version": "raftctl.commands.cluster.version:version",
    },
}
"""The commands by task, in the order of the help and of the manual page."""
_EXAMPLES = """
raftctl status            show cluster health and fault tolerance
raftctl doctor            diagnose problems and suggest fixes
raftctl units             show which host runs each service
raftctl explain nginx     show why nginx last moved to another host
"""
_NOTES = """Run `raftctl COMMAND --help` for a command's options and examples.
See `man raftctl` for exit statuses, environment variables and completion."""
_COMPLETION = "_RAFTCTL_COMPLETE"


@click.group(
    cls=Group,
    lazy={name: place for section in _COMMANDS.values() for name, place in section.items()},
    sections=_COMMANDS,
    examples=_EXAMPLES,
    notes=_NOTES,
    subcommand_metavar="COMMAND [ARGS]...",
)
@click.version_option(__version__, prog_name="raftctl", message="%(prog)s %(version)s")
@click.pass_context
def root(ctx: click.Context) -> None:
    """Control raftd, a Raft consensus daemon with high availability for systemd services.

    raftctl connects to the node on this host, which need not be the leader.
    """
    ctx.ensure_object(CommandConnection)


def main(argv: Sequence[str] | None = None) -> int:
    """Run one command and return its exit status. Error messages go to standard error."""
    if argv is None:  # This process is raftctl, and its modules stay loaded until it exits.
        gc.freeze()  # Searching them for garbage would take several milliseconds.
    for stream in (sys.stdout, sys.stderr):
        if stream is not None:
            stream.reconfigure(errors="backslashreplace")  # type: ignore[union-attr]
    try:
        code = _run(argv)
        if sys.stdout is not None:
            sys.stdout.flush()
    except (ReaderGone, BrokenPipeError):
        _discard_output()
        return ExitCode.OK
    except OSError as error:
        _discard_output()
        return _print_error(f"cannot write to standard output: {error.strerror}", ExitCode.FAILED)
    return code


def _run(argv: Sequence[str] | None) -> int:
    # Ctrl-C can come between the creation of one of the library's coroutines and its first step.
    warnings.filterwarnings("ignore", "coroutine .* was never awaited", RuntimeWarning)
    connection = CommandConnection()
    try:
        result = root.main(argv, prog_name="raftctl", standalone_mode=False, obj=connection)
    except (ReaderGone, BrokenPipeError):
        raise
    except SystemExit:
        if _COMPLETION in os.environ:
            raise
        raise ReaderGone from None  # click does this if a pipe breaks while it prints help
    except KeyboardInterrupt:
        return ExitCode.INTERRUPTED
    except Exception as error:
        if os.environ.get(_COMPLETION, "").endswith("_complete"):
            return ExitCode.FAILED  # a message would appear in the user's command line
        return _report(error)
    finally:
        connection.close()
    return result if isinstance(result, int) else ExitCode.OK


def _report(error: Exception) -> int:
    """Print a message for the error, and return the matching exit status."""
    match error:
        case Failure():
            return _fail(str(error), error.code, getattr(error, "__notes__", ()))
        case click.UsageError():
            return _usage(error)
        case click.Abort():
            return ExitCode.INTERRUPTED
        case OSError():  # click failed to print help, or file descriptors or memory ran out
            _discard_output()
            return _print_error(f"cannot continue: {error.strerror or error}", ExitCode.FAILED)
    if os.environ.get("RAFTCTL_DEBUG"):
        raise error
    message = (
        f"unexpected error: {type(error).__name__}: {error}; set RAFTCTL_DEBUG=1 for a traceback"
    )
    return _fail(message, ExitCode.FAILED)


def _usage(error: click.UsageError) -> int:
    message = error.format_message()
    if isinstance(error, click.NoSuchOption):
        path = "" if error.ctx is None else error.ctx.command_path
        message = suggestions.no_option(path, error.option_name, error.possibilities or ())
    code = _fail(message, ExitCode(error.exit_code))
    if error.ctx is not None:
        print(f"Try '{error.ctx.command_path} --help'.", file=sys.stderr)
    return code


def _fail(message: str, code: ExitCode, notes: Sequence[str] = ()) -> int:
    """Flush standard output, then print an error with each note on its own line."""
    if sys.stdout is not None:
        sys.stdout.flush()
    return _print_error(message, code, notes)


def _print_error(message: str, code: ExitCode, notes: Sequence[str] = ()) -> int:
    try:
        print(f"raftctl: {clean(message)}", *map(clean, notes), sep="\n", file=sys.stderr)
    except OSError:
        _discard(sys.stderr)
    return code


def _discard_output() -> None:
    _discard(sys.stdout)


def _discard(stream: object) -> None:
    """Redirect a stream that cannot be written. Otherwise Python would try to flush it at exit."""
    fileno = getattr(stream, "fileno", None)
    if fileno is None:
        return
    nowhere = os.open(os.devnull, os.O_WRONLY)
    os.dup2(nowhere, fileno())
    os.close(nowhere)
