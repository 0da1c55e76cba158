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
from raftd.offline.membership import require_key
from raftd.offline.stopped import Stopped
from raftd.offline.survey import SegmentScan, Survey, entries_in, survey
from raftd.raft.log import Entry, EntryType
from raftd.state_machine import replay, state_hash
from raftd.state_machine.kv import describe, writers
from raftd.storage.disk import DirectoryDamaged, DirectoryMismatch
from raftd.storage.opening import DirectoryContents
from raftd.wire import record

DIRECTORY = click.argument(
    "directory",
    metavar="DIR",
    type=click.Path(path_type=Path, file_okay=False, resolve_path=True),
)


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
    `raftd recover`. It reads the whole directory, verifies every checksum, and shows the node's
    term, members, snapshots and log. It does not modify the data.

    With --json, `whole` is true only if both `fault` (why the node cannot use the directory) and
    `faults` (the corrupt files, including those that the node no longer needs) are empty.

    The exit status is 0 if the data is intact, 65 if the data is corrupt or DIR is not a data
    directory, 75 if a running node is using DIR, and 64 if DIR or the requested entries do not
    exist.
    """
    bounds = _range(wanted) if wanted is not None else None
    with offline.exit_statuses(), offline.open_stopped(directory) as stopped:
        found = survey(stopped.files, stopped.directory)
        loaded, fault = None, None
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
    for each in found.snapshots:
        size = f"{each.metadata.size} bytes" if each.metadata is not None else "damaged"
        pairs.append(("Snapshot", f"up to entry {each.index} of term {each.term}, {size}"))
    pairs += [("Unused", str(path)) for path in found.leftovers]
    offline.print_rows(pairs)
    if found.segments:
        click.echo()
        offline.print_table(
            ("SEGMENT", " ENTRIES", " TERM", " USED", " SIZE", "STATE"),
            [_segment_row(each) for each in found.segments],
        )
    for fault in found.faults:
        click.echo(f"\ndamaged: {offline.escape(str(fault))}")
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
        vote = found.hard_state.voted_for
        text = f"{found.hard_state.current_term}, {f'voted for {vote}' if vote else 'no vote'}"
        if found.one_slot_only:
            text += " (one of the two copies is corrupt)"
        pairs.append(("Term", text))
    return pairs


def _log_rows(stopped: Stopped, loaded: DirectoryContents) -> list[tuple[str, str]]:
    members = loaded.snapshot.configuration
    if loaded.recovery.log.configurations and loaded.recovery.restart_at is None:
        members = loaded.recovery.log.configurations[-1][1]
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


def _segment_row(each: SegmentScan) -> list[str]:
    has_entries = each.first_index <= each.last_index
    return [
        each.path.name,
        f"{each.first_index}-{each.last_index}" if has_entries else "-",
        str(each.last_term) if has_entries else "-",
        str(each.end),
        str(each.size),
        each.state if not each.torn else f"an unfinished write of {each.torn} bytes at its end",
    ]


def _show_entries(
    stopped: Stopped, found: Survey, loaded: DirectoryContents | None, first: int, last: int
) -> None:
    """Print the entries from `first` to `last` in the order in which they were written.

    An overwritten entry appears before the entry that replaced it. Exit with an error if the
    directory is intact and contains none of the entries.
    """
    lines = [
        entry_row(entry)
        for segment in found.segments
        for entry in entries_in(stopped.files, segment)
        if first <= entry.index <= last
    ]
    if not lines and loaded is not None:
        which = f"entry {first}" if first == last else f"entries {first} to {last}"
        has = f"has entries {loaded.first_index} to {loaded.last_index}"
        if loaded.first_index > loaded.last_index:
            has = "is empty"
        say.fail(f"cannot find {which}: the log {has}", ExitStatus.USAGE)
    offline.print_table((" INDEX", " TERM", "TIME", "KIND", "WHO", "WHAT"), lines)


def entry_row(entry: Entry) -> list[str]:
    """Return the table cells for one entry: index, term, time, kind, who and what."""
    who, what = "-", "a new leader begins its term"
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
    document = found.document
    value: dict[str, Any] = {
        "whole": fault is None and not found.faults,
        "fault": None if fault is None else str(fault),
        "node": document.identity.name if document else None,
        "cluster_id": document.identity.cluster_id.hex() if document else None,
        "term": found.hard_state.current_term if found.hard_state else None,
        "voted_for": found.hard_state.voted_for if found.hard_state else None,
        "first_index": loaded.first_index if loaded else None,
        "last_index": loaded.last_index if loaded else None,
        "last_term": loaded.last_term if loaded else None,
        "notes": loaded.recovery.notes if loaded else [],
        "faults": [str(each) for each in found.faults],
        "segments": [
            {
                "file": each.path.name,
                "first_index": each.first_index,
                "last_index": each.last_index,
                "used_bytes": each.end,
                "size_bytes": each.size,
                "state": each.state,
            }
            for each in found.segments
        ],
        "snapshots": [
            {"index": each.index, "term": each.term, "whole": each.fault is None}
            for each in found.snapshots
        ],
    }
    return msgspec.json.encode(value).decode()
