"""`raftctl disks`: lists and manages replicated disks. raftd.ha.disk does the work."""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

import click

from raftctl.output import table
from raftctl.output.command_connection import CommandConnection
from raftctl.output.table import Cell, Column
from raftctl.parsing.completion import (
    complete_disk_users,
    complete_disks,
    complete_files,
    complete_members,
)
from raftctl.parsing.options import Group, pass_connection
from raftd.ha.base import formats
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.text import clean
from raftd.ha.disk import adding, choosing, importing, separating
from raftd.ha.disk.clock import Clock
from raftd.ha.disk.copy import load, locked
from raftd.ha.disk.directory import check_path
from raftd.ha.disk.store import Store
from raftd.ha.disk.survey import survey
from raftd.ha.disk.users import entry
from raftd.ha.systemd.unit import elected_name
from raftd.workloads.disks import CURRENT, SYNCING, Disk, Report

_HEADS = [*map(Column, ("DISK", "NODE", "ROLE", "STATE", "SIZE", "DEVICE", "DIRECTORY"))]
_ADD = "raftctl disks add shop /dev/vg0/shop /var/lib/postgresql --peer node2"
_NAME = click.argument("name", shell_complete=complete_disks)
_YES = click.option("--yes", is_flag=True, help="Do not ask for confirmation. Required in scripts.")


@click.group(cls=Group, invoke_without_command=True, examples=f"raftctl disks\n{_ADD}")
@click.pass_context
def disks(ctx: click.Context) -> None:
    """Show and manage replicated disks (experimental).

    A replicated disk lets a service's data fail over with the service. DRBD mirrors the disk
    between two hosts, and raftd starts the service only where the copy is current. The commands
    change the copy on this host, and require root.
    """
    if ctx.invoked_subcommand is not None:
        return
    connection = ctx.ensure_object(CommandConnection)
    printer = connection.printer
    disk_by_name, _ = survey(connection)
    listed_disks = [_as_json(name, disk) for name, disk in disk_by_name.items()]
    if connection.json:
        for disk in listed_disks:
            printer.json(disk)
    elif listed_disks:
        copies = [(disk, copy) for disk in listed_disks for copy in disk["copies"]]
        rows = [_row(disk, copy) for disk, copy in copies]
        printer.lines(table.render(_HEADS, rows, printer.columns, printer.paint))
        hints = (hint for disk, copy in copies for hint in _hints(disk, copy))
        printer.lines(printer.paint(clean(hint), "bad") for hint in hints)
    else:
        printer.lines(["there are no replicated disks: `raftctl disks add` creates one"])


def _as_json(name: str, disk: Disk) -> dict[str, Any]:
    """Return the JSON object for a disk, from which the table and the hints are also made."""
    record = disk.record
    copies = [
        _copy_as_json(disk, host, address)
        for host, address in zip(record.hosts, record.addresses, strict=True)
    ]
    return {"disk": name, "directory": record.directory, "port": record.port, "copies": copies}


def _copy_as_json(disk: Disk, host: str, address: str) -> dict[str, Any]:
    """Return the JSON object for one host's copy."""
    report = disk.reports.get(host, Report())
    role = None
    if host in disk.reports:
        role = "primary" if report.view.primary else "secondary"
    state = disk.state(host)
    resync_percent = max(0, report.percent) if state == SYNCING else None
    listing = disk.listing(host)
    is_only_peer_listed = listing.peer and not listing.me
    stale_since_ms = disk.record.since_ms if is_only_peer_listed else None
    return {
        "node": host,
        "address": address,
        "state": state,
        "description": disk.describe(host),
        "role": role,
        "connected": report.view.is_connected,
        "frozen": report.view.frozen,
        "resync_percent": resync_percent,
        "stale_since_ms": stale_since_ms,
        "device": report.device or None,
        "stable_device": report.path or None,
        "size_bytes": report.size_bytes or None,
        "problem": report.problem or None,
        "stalled": report.stalled,
        "resync_paused": report.resync_paused,
        "file_system_errors": report.file_system_errors,
    }


def _row(disk: dict[str, Any], copy: dict[str, Any]) -> list[Cell]:
    """Return the table row for a copy. Its state is highlighted unless the copy is current."""
    state = f"{SYNCING} {copy['resync_percent']} %" if copy["state"] == SYNCING else copy["state"]
    size = formats.size(copy["size_bytes"]) if copy["size_bytes"] else None
    device = copy["stable_device"]
    cells = []
    for text in (disk["disk"], copy["node"], copy["role"], state, size, device, disk["directory"]):
        style = "bad" if text == state and state != CURRENT else ""
        cells.append(Cell(clean(text or "-"), style))
    return cells


def _hints(disk: dict[str, Any], copy: dict[str, Any]) -> Iterator[str]:
    subject = f"The copy of {disk['disk']} on {copy['node']}"
    if copy["state"] != CURRENT or not copy["connected"] or copy["stalled"]:
        since_ms = copy["stale_since_ms"]
        since = f"; not current since {formats.moment(since_ms)}" if since_ms else ""
        yield f"{subject} {copy['description']}{since}"
    if copy["problem"]:
        yield f"{subject} is misconfigured: {copy['problem']}"
    if copy["resync_paused"] or copy["file_system_errors"]:
        yield f"{subject} has device or file system errors: run `raftctl doctor`"


@disks.command(examples=_ADD)
@_NAME
@click.argument("device", shell_complete=complete_files)
@click.argument("directory", shell_complete=complete_files)
@click.option(
    "--peer",
    metavar="NODE",
    shell_complete=complete_members,
    help="The member that stores the other copy.",
)
@click.option("--address", metavar="IP", help="This host's address for replication.")
@click.option("--peer-address", metavar="IP", help="The peer's address for replication.")
@click.option(
    "--port",
    metavar="PORT",
    type=click.IntRange(1, 65535),
    help="The TCP port for replication (default: the first free port from 7800).",
)
@pass_connection
def add(
    connection: CommandConnection, /, name: str, device: str, directory: str, **options: Any
) -> None:
    """Set up this host's copy of the disk NAME.

    Run this on both hosts. DEVICE must be an unused block device without a signature. The disk is
    mounted on DIRECTORY wherever its service runs. Replication uses the members' addresses by
    default. Repeat the command to replace a failed device or the peer, or to repair the
    configuration.
    """
    directory = check_path(os.path.realpath(check_path(directory)))
    request = adding.Request(check_path(device), directory, **options)
    with _changing(connection, name) as (store, _):
        copy = adding.add(store, request)
    message = f"{copy.node} has a copy of {name} on {copy.path}"
    if copy.peer not in copy.record.copies:
        message += f"; next, run `raftctl disks add` on {copy.peer}"
    elif copy.record.cluster and not copy.record.since_ms:
        message += f"; next, run `raftctl disks use {name} --mkfs` on the host that has the data"
    _print(connection, name, message)


@disks.command(examples="raftctl disks use shop --mkfs\nraftctl disks use shop")
@_NAME
@click.option("--mkfs", is_flag=True, help="Create the file system, and import the directory.")
@_YES
@pass_connection
def use(connection: CommandConnection, name: str, mkfs: bool, yes: bool) -> None:
    """Declare this host's copy of NAME the current one.

    For a new disk, run this once with --mkfs, on the host whose directory has the data. Both copies
    must be blank. The import asks for confirmation if the peer's directory is larger, or if
    links lead to data outside the directory.

    Without --mkfs, the command recovers from the loss of the current copy: it shows which writes
    will be lost, and asks for confirmation.
    """
    with _changing(connection, name) as (store, lock):
        if mkfs:
            message = importing.create(store, load(name), lock, partial(_confirm, name, yes))
        else:
            message = choosing.use(store, load(name), partial(_confirm, name, yes))
    _print(connection, name, message)


@disks.command(examples="raftctl disks discard shop")
@_NAME
@_YES
@pass_connection
def discard(connection: CommandConnection, name: str, yes: bool) -> None:
    """Overwrite this host's diverged copy of NAME.

    This resolves the split-brain that follows `raftctl disks use` on the other host. The writes
    that only this host has are lost. The other copy must be current.
    """
    with _changing(connection, name) as (store, _):
        message = choosing.discard(store, load(name), partial(_confirm, name, yes))
    _print(connection, name, message)


@disks.command(examples="raftctl disks remove shop")
@_NAME
@_YES
@pass_connection
def remove(connection: CommandConnection, name: str, yes: bool) -> None:
    """Remove this host's copy of NAME.

    First disable the service's agent on this host. The command erases DRBD's metadata and
    configuration, but leaves the file system on the device. Removing the last copy removes the disk
    from the cluster.
    """
    with _changing(connection, name) as (store, _):
        message = choosing.remove(store, partial(_confirm, name, yes))
    _print(connection, name, message)


@disks.command(examples="raftctl disks separate shop app")
@_NAME
@click.argument("unit", shell_complete=complete_disk_users)
@_YES
@pass_connection
def separate(connection: CommandConnection, name: str, unit: str, yes: bool) -> None:
    """Allow UNIT to start without the disk NAME.

    No host starts a service without a disk that the service has used. This command removes that
    protection on all hosts, and keeps the disk and its data. First run `raftctl units remove UNIT`
    on each host, and delete any RequiresMountsFor= for the disk that you wrote yourself.

    The exit status is 5 if UNIT is not recorded as using the disk, and 6 if a host may still use
    the disk for UNIT.
    """
    with _changing(connection, name) as (store, _):
        # A name without a suffix means a service, unless only a target of that name has an entry.
        _, own_entry = entry(store, elected_name(unit))
        if not own_entry:
            _, target_entry = entry(store, f"{unit}.target")
            if target_entry:
                unit += ".target"
        message = separating.separate(store, elected_name(unit), partial(_confirm, name, yes))
    _print(connection, name, message)


@contextmanager
def _changing(connection: CommandConnection, name: str) -> Iterator[tuple[Store, int]]:
    """Check the name, the user and the quorum. Yield the store and the disk's lock."""
    # drbdadm gives "all" and "minor-N" a special meaning.
    if not re.fullmatch(r"(?!all$|minor-)[A-Za-z][\w-]{0,30}", name, re.ASCII):
        raise Failure(
            f"{name!r} is an invalid disk name: use a letter, followed by up to 30 letters, digits,"
            ' "_" and "-", except "all" and "minor-..."',
            ExitCode.USAGE,
        )
    if os.geteuid() != 0:
        raise Failure("only root may change disks: use sudo", ExitCode.NOT_PERMITTED)
    store = Store(connection, name, Clock())
    store.read()
    try:
        with locked(name, store.clock) as lock:
            yield store, lock
    except OSError as error:
        raise Failure(f"{error}: correct the problem, and run the command again") from None


def _confirm(name: str, yes: bool, loss: str) -> None:
    click.echo(clean(loss), err=True)
    if yes:
        return
    if sys.stdin is None or not sys.stdin.isatty():
        raise Failure("nothing was changed: add --yes to confirm", ExitCode.REFUSED)
    click.echo(f"Type {name} to continue: ", err=True, nl=False)
    if sys.stdin.buffer.readline().strip() != name.encode():
        raise Failure("not confirmed, so nothing was changed", ExitCode.REFUSED)


def _print(connection: CommandConnection, name: str, message: str) -> None:
    if connection.json:
        connection.printer.json({"disk": name, "message": message})
    else:
        connection.printer.lines([clean(message)])
