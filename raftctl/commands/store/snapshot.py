"""`raftctl snapshot`: take, list, save, check and restore snapshots."""

from __future__ import annotations

import os
import shutil
import sys
from contextlib import redirect_stdout
from pathlib import Path

import click
import msgspec

from raftctl.commands.store import download
from raftctl.output import table
from raftctl.output.command_connection import CommandConnection
from raftctl.output.progress import Bar
from raftctl.output.table import Cell, Column
from raftctl.parsing.options import Group, pass_connection
from raftd.ha.base import formats
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure, refuse
from raftd.ha.base.text import clean
from raftd.ha.cluster import snapshot_calls
from raftd.storage import backup
from raftd.storage.backup import InvalidBackup

_COLUMNS = (
    Column("NODE"),
    Column("ENTRIES"),
    Column("TERM", right=True),
    Column("SIZE", right=True),
    Column("SHA-256"),
)
_EXAMPLES = """
raftctl snapshot save /backup/raftd-$(date +%F)
raftctl snapshot inspect /backup/raftd-2026-11-23
sqlite3 /backup/raftd-2026-11-23 'select count(*) from items'
"""
_SAVE_WAIT_S, _TAKE_WAIT_S = 10.0, 1.0
"""How long the node may try to catch up. A backup waits long enough for several elections."""


@click.group(cls=Group, examples=_EXAMPLES)
def snapshot() -> None:
    """Back up and restore the cluster, and manage snapshots."""


@snapshot.command(examples="raftctl snapshot take")
@pass_connection
def take(connection: CommandConnection) -> None:
    """Take a snapshot on this node now.

    The node also takes a snapshot automatically whenever its log has grown enough. Taking a
    snapshot does not block writes. If the node cannot store a snapshot, the command fails.
    """
    answer = _take(connection, _TAKE_WAIT_S).snapshot
    why_not_stored = answer.why_not_stored
    if why_not_stored is not None:
        refuse(
            f"cannot take a snapshot: {clean(why_not_stored)}. Do not stop the node. Save a backup"
            " with `raftctl snapshot save FILE`, and then run `raftctl doctor`"
        )
    if connection.json:
        connection.printer.json({"snapshot": msgspec.to_builtins(answer)})
        return
    size = formats.size(answer.size)
    connection.printer.lines([f"snapshot up to entry {answer.last_included_index}, {size}"])


def _take(connection: CommandConnection, wait_s: float) -> snapshot_calls.Taken:
    connection.timeout = connection.timeout or 3600.0
    return connection.do(snapshot_calls.take(min(wait_s, connection.timeout / 2)))


@snapshot.command("list", examples="raftctl snapshot list")
@pass_connection
def list_snapshots(connection: CommandConnection) -> None:
    """List the snapshots stored on this node."""
    found = connection.do(snapshot_calls.stored())
    if connection.json:
        connection.printer.json({"snapshots": msgspec.to_builtins(found)})
        return
    if not found:
        connection.printer.lines(["no snapshot yet: the log still contains all entries"])
        return
    rows = [
        [
            Cell(each.node),
            Cell(f"up to {each.last_included_index}"),
            Cell(str(each.last_included_term)),
            Cell(formats.size(each.size)),
            Cell(each.sha256[:16]),
        ]
        for each in found
    ]
    printer = connection.printer
    printer.lines(table.render(_COLUMNS, rows, printer.columns, printer.paint))


@snapshot.command(examples="raftctl snapshot save /backup/raftd-$(date +%F)")
@click.argument("file", type=click.Path(dir_okay=False, readable=False, allow_dash=True))
@click.option(
    "--stale", "may_be_stale", is_flag=True, help="Exit with status 0 even if the backup is stale."
)
@click.option(
    "--newest", is_flag=True, help="Save the most recent existing snapshot as a stale backup."
)
@pass_connection
def save(connection: CommandConnection, file: str, may_be_stale: bool, newest: bool) -> None:
    """Save a backup of the cluster's current state to FILE.

    The backup contains every write that was acknowledged before this command started. If the node
    cannot reach a quorum and catch up within 10 seconds, the command saves what the node has, and
    marks the backup as stale. It then exits with status 4, unless you specify --stale or --newest.

    FILE must not exist, and appears only when the backup is complete. It is a SQLite database that
    also records the cluster ID and the index of the last log entry. To create a new cluster from
    the backup, run `raftctl snapshot restore`.

    If FILE is -, the backup goes to standard output, and the result to standard error.
    """
    path = download.target(file)
    if newest:
        stale_reason: str | None = "--newest omits the writes since the last snapshot"
    else:
        stale_reason = _take(connection, _SAVE_WAIT_S).stale_reason
    about = download.fetch(connection, path, None, is_stale=stale_reason is not None)
    warning = f"the backup may be stale (it may lack acknowledged writes): {stale_reason}"
    is_accepted = may_be_stale or newest
    if stale_reason is not None and is_accepted:
        print(f"raftctl: warning: {clean(warning)}", file=sys.stderr)
    with redirect_stdout(sys.stdout if path else sys.stderr):
        if connection.json:
            staleness = {"stale": stale_reason is not None, "stale_reason": stale_reason}
            connection.printer.json({"file": str(path or file), **about._asdict(), **staleness})
        else:
            connection.printer.lines([download.summary(about, path)])
        connection.printer.flush()
    if stale_reason is not None and not is_accepted:
        advice = (
            "Keep it only if no other node has newer data, and run `raftctl status`. To accept a"
            " stale backup, add --stale"
        )
        raise Failure(f"{warning}. It is saved, and marked as stale. {advice}", ExitCode.NO_QUORUM)


@snapshot.command(examples="raftctl snapshot inspect /backup/raftd-2026-11-23")
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False))
@pass_connection
def inspect(connection: CommandConnection, file: Path) -> None:
    """Verify the integrity of the backup FILE, and describe it.

    The command checks the entire file, and does not require a running node. Exits with status 1 if
    FILE is corrupt or is not a backup.
    """
    if str(file) == "-" and not os.path.lexists(file):
        file = Path("/dev/stdin")
    try:
        bar = Bar(file.stat().st_size)
        about = backup.verify(file, bar.show)
        bar.show(file.stat().st_size)
    except InvalidBackup as error:
        raise Failure(str(error)) from None
    except OSError as error:
        raise Failure(f"cannot read {file}: {error.strerror}") from None
    if connection.json:
        verdict = {"file": str(file), "whole": True, "stale": about.is_marked_stale}
        connection.printer.json(verdict | about._asdict())
        return
    rows = [("File", Cell(f"{file}: whole"))]
    rows += [(title, Cell(text)) for title, text in download.rows(about)]
    connection.printer.lines(
        table.fields(rows, connection.printer.columns, connection.printer.paint)
    )


@snapshot.command(examples="raftctl snapshot restore /backup/raftd-2026-11-23")
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False))
@click.option("--config", type=click.Path(), help="The configuration file of this host's node.")
@click.option(
    "--members",
    metavar="NAME=ADDRESS,...",
    help="The members of the new cluster (default: those in FILE).",
)
@click.option(
    "--first-index", metavar="N", help="The index that the restore on the first host printed."
)
@pass_connection
def restore(
    connection: CommandConnection,
    file: Path,
    config: str | None,
    members: str | None,
    first_index: str | None,
) -> None:
    """Restore a cluster from the backup FILE (disaster recovery).

    This runs `raftd restore`, which creates a new cluster from the backup. The node must be stopped
    and have no data. Run the command on one host first; it prints the steps for the other hosts.

    The exit statuses are those of raftd(8), for example 65 if FILE is corrupt or is not a backup.
    """
    del connection
    beside = Path(sys.argv[0]).absolute().with_name("raftd")
    daemon = str(beside) if beside.exists() else shutil.which("raftd")
    if daemon is None:
        raise Failure("cannot restore the backup: the raftd executable was not found on this host")
    chosen = ["--config", config] if config is not None else []
    chosen += ["--members", members] if members is not None else []
    chosen += ["--first-index", first_index] if first_index is not None else []
    try:
        os.execv(daemon, ["raftd", "restore", str(file), *chosen])  # noqa: S606 - our own
    except OSError as error:
        raise Failure(f"cannot run {daemon}: {error.strerror}") from None
