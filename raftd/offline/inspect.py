"""`raftd inspect DIR`: verify the data directory of a stopped node and show its contents."""

from __future__ import annotations

import pwd
from pathlib import Path
from typing import Any

import click
import msgspec

from raftd.config import say
from raftd.exit_status import ExitStatus
from raftd.offline import offline
from raftd.offline.membership import newest, require_key
from raftd.offline.stopped import Stopped
from raftd.offline.survey import SegmentScan, Survey, entries_in, survey
from raftd.raft.log import Entry, EntryType
from raftd.state_machine import replay, state_hash
from raftd.state_machine.kv import describe, writers
from raftd.storage.disk import DirectoryDamaged, DirectoryMismatch
from raftd.storage.errors import REMEDY
from raftd.storage.opening import DirectoryContents
from raftd.wire import record

DIRECTORY = click.argument(
    "directory",
    metavar="DIR",
    type=click.Path(path_type=Path, file_okay=False, resolve_path=True),
)

_NEVER_CHECKED = (
    "the keys in state/kv.db",
    "the files of events, sessions and the etcd port's CA",
    "whether the data agrees with other members",
)
_NOT_CHECKED_AFTER_FAULT = "whether the remaining files are consistent with each other"


@click.command("inspect", short_help="Check the data directory of a stopped node for corruption.")
@DIRECTORY
@click.option(
    "--entries",
    "wanted",
    metavar="FIRST[-LAST]",
    help="Show these log entries. This also works if the directory is corrupt.",
)
@click.option("--json", "as_json", is_flag=True, help="Print the result as a JSON object.")
def inspect(directory: Path, wanted: str | None, as_json: bool) -> None:
    """Check the data directory DIR of a stopped node for corruption.

    Use this command to find out why a node does not start, or to compare the surviving nodes before
    `raftd recover`. It verifies every checksum of the node's identity, term, snapshots and log, and
    shows them. It lists what it has not checked, such as the keys in state/kv.db. It does not
    modify the data.

    With --json, `whole` is true only if both `fault` (why the node cannot use the directory) and
    `faults` (the corrupt files, including those that the node no longer needs) are empty.

    The exit status is 0 if the data is intact, 65 if the data is corrupt or DIR is not a data
    directory, 75 if a running node is using DIR, and 64 if DIR or the requested entries do not
    exist.
    """
    bounds = _range(wanted) if wanted is not None else None
    with offline.exit_statuses(), offline.open_stopped(directory) as stopped:
        found = survey(stopped.files, stopped.directory)
        loaded = None
        fault = None
        try:
            loaded = stopped.load()
            require_key(stopped, loaded)
        except (DirectoryDamaged, DirectoryMismatch) as error:
            fault = error
        if as_json:
            click.echo(_json(found, loaded, fault))
        elif bounds is not None:
            _show_entries(stopped, found, loaded, *bounds)
        else:
            _show(stopped, found, None if fault else loaded)
        if fault is not None:
            say.fail(str(fault), ExitStatus.DAMAGED)


def _show(stopped: Stopped, found: Survey, loaded: DirectoryContents | None) -> None:
    pairs = [("Directory", str(stopped.path)), *_identity_rows(found)]
    if loaded is not None:
        pairs += _log_rows(stopped, loaded)
    for snapshot in found.snapshots:
        size = f"{snapshot.metadata.size} bytes" if snapshot.metadata is not None else "damaged"
        pairs.append(("Snapshot", f"up to entry {snapshot.index} of term {snapshot.term}, {size}"))
    pairs += [("Unused", str(path)) for path in found.leftovers]
    for number, part in enumerate(_not_checked(has_fault=loaded is None)):
        pairs.append(("" if number else "Not checked", part))
    offline.print_rows(pairs)
    if found.segments:
        click.echo()
        offline.print_table(
            ("SEGMENT", " ENTRIES", " TERM", " USED", " SIZE", "STATE"),
            [_segment_row(each) for each in found.segments],
        )
    for fault in found.faults:
        click.echo(f"\ndamaged: {offline.escape(str(fault).removesuffix(f' {REMEDY}'))}")
    if loaded is not None:
        click.echo()
        for note in loaded.recovery.notes:
            click.echo(f"The next start will report: {offline.escape(note)}.")
        outlook = "and the node can start"
        if found.document is not None and found.document.lost is not None:
            outlook = (
                "but the node cannot start, because a repair removed log entries. Remove the member"
                " and add it again, or run `raftd recover` if the other members are lost"
            )
        verdict = "No corruption found: all checksums are valid"
        if found.faults:
            verdict = "The node no longer needs the corrupt files"
        click.echo(f"{verdict}, {outlook}.")


def _not_checked(*, has_fault: bool) -> list[str]:
    """Return what the result says nothing about. The checks of a start end at the first fault."""
    if has_fault:
        return [*_NEVER_CHECKED, _NOT_CHECKED_AFTER_FAULT]
    return list(_NEVER_CHECKED)


def _identity_rows(found: Survey) -> list[tuple[str, str]]:
    pairs = []
    if found.document is not None:
        identity = found.document.identity
        closed = found.document.closed
        end = "not stopped cleanly" if identity.starts else "never started"
        if closed is not None:
            end = f"stopped cleanly at entry {closed.last_index}"
        pairs += [
            ("Node", f"{identity.name}, {end}"),
            ("Starts", str(identity.starts)),
            ("Cluster", identity.cluster_id.hex()),
        ]
    if found.hard_state is not None:
        voted_for = found.hard_state.voted_for
        vote = f"voted for {voted_for}" if voted_for else "no vote"
        text = f"{found.hard_state.current_term}, {vote}"
        if found.one_slot_only:
            text += " (one of the two copies is corrupt)"
        pairs.append(("Term", text))
    return pairs


def _log_rows(stopped: Stopped, loaded: DirectoryContents) -> list[tuple[str, str]]:
    members = newest(loaded)
    urls = {name: members.addresses.get(name) or "no address" for name in members.members}
    pairs = [("Members", ", ".join(f"{name} at {url}" for name, url in urls.items()))]
    if loaded.first_index > loaded.last_index:
        return [*pairs, ("Log", f"empty, continues at entry {loaded.first_index}")]
    with stopped.log(loaded) as log:
        last = log.read(loaded.last_index, loaded.last_index, 1)[0]
    return [
        *pairs,
        ("Log", f"entries {loaded.first_index} to {loaded.last_index}"),
        ("Last entry", f"of term {last.term}, {offline.format_time(record.time_ms(last))}"),
    ]


def _segment_row(segment: SegmentScan) -> list[str]:
    entries = term = "-"
    if segment.first_index <= segment.last_index:
        entries = f"{segment.first_index}-{segment.last_index}"
        term = str(segment.last_term)
    state = segment.state
    if segment.torn:
        state = f"an unfinished write of {segment.torn} bytes at its end"
    return [segment.path.name, entries, term, str(segment.end), str(segment.size), state]


def _show_entries(
    stopped: Stopped, found: Survey, loaded: DirectoryContents | None, first: int, last: int
) -> None:
    """Print the entries from `first` to `last` in the order in which they were written.

    An overwritten entry appears before the entry that replaced it. Exit with an error if the
    directory is intact and contains none of the entries.
    """
    lines = []
    for segment in found.segments:
        entries = entries_in(stopped.files, segment)
        lines += [entry_row(entry) for entry in entries if first <= entry.index <= last]
    if not lines and loaded is not None:
        which = f"entry {first}" if first == last else f"entries {first} to {last}"
        has = f"has entries {loaded.first_index} to {loaded.last_index}"
        if loaded.first_index > loaded.last_index:
            has = "is empty"
        say.fail(f"cannot find {which}: the log {has}", ExitStatus.USAGE)
    offline.print_table((" INDEX", " TERM", "TIME", "KIND", "WHO", "WHAT"), lines)


def entry_row(entry: Entry) -> list[str]:
    """Return the table cells for one entry: index, term, time, kind, who and what."""
    who = "-"
    what = "a new leader begins its term"
    if entry.type is EntryType.COMMAND:
        command, what = replay.describe(entry, describe.describe)
        if command is not None:
            who = f"{_user(command.uid)}@{command.node}"
    elif entry.configuration is not None:
        what = "members " + ", ".join(entry.configuration.members)
    elif entry.type is not EntryType.NO_OP:
        what = state_hash.describe(entry)
    kind = entry.type.name.lower().replace("_", "-")
    time = offline.format_time(record.time_ms(entry)).partition(",")[0]
    return [str(entry.index), str(entry.term), time, kind, who, what]


def _range(text: str) -> tuple[int, int]:
    first, _, last = text.partition("-")
    if not first.isdecimal() or not (last.isdecimal() or "-" not in text) or len(text) > 40:
        raise click.BadParameter(
            f"{text!r} is not an index or a range; use the form 7 or 7-12.", param_hint="--entries"
        )
    if int(last or first) < int(first):
        raise click.BadParameter(f"{text!r} ends before it begins.", param_hint="--entries")
    return int(first), int(last or first)


def _user(uid: int) -> str:
    """Return the local user name for `uid`, or the number if it has none, as raftctl does."""
    if uid == writers.NO_USER:
        return "client"
    try:
        return pwd.getpwuid(uid).pw_name
    except (KeyError, OverflowError):
        return str(uid)


def _json(found: Survey, loaded: DirectoryContents | None, fault: Exception | None) -> str:
    """Return the output of --json. A field is null if its file could not be read."""
    fields: dict[str, Any] = {
        "whole": fault is None and not found.faults,
        "fault": None if fault is None else str(fault),
        "node": None,
        "cluster_id": None,
        "term": None,
        "voted_for": None,
        "first_index": None,
        "last_index": None,
        "last_term": None,
        "notes": [],
        "not_checked": _not_checked(has_fault=fault is not None),
    }
    if found.document:
        fields["node"] = found.document.identity.name
        fields["cluster_id"] = found.document.identity.cluster_id.hex()
    if found.hard_state:
        fields["term"] = found.hard_state.current_term
        fields["voted_for"] = found.hard_state.voted_for
    if loaded:
        fields["first_index"] = loaded.first_index
        fields["last_index"] = loaded.last_index
        fields["last_term"] = loaded.last_term
        fields["notes"] = loaded.recovery.notes
    fields["faults"] = [str(error) for error in found.faults]
    fields["segments"] = [
        {
            "file": segment.path.name,
            "first_index": segment.first_index,
            "last_index": segment.last_index,
            "used_bytes": segment.end,
            "size_bytes": segment.size,
            "state": segment.state,
        }
        for segment in found.segments
    ]
    fields["snapshots"] = [
        {"index": snapshot.index, "term": snapshot.term, "whole": snapshot.fault is None}
        for snapshot in found.snapshots
    ]
    return msgspec.json.encode(fields).decode()
