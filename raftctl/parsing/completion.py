"""Shell completion for members, keys and other names. It uses a short timeout and hides errors.

The modules that need msgspec are imported late, because they would add 15 ms to each `raftctl kv`.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from socket import if_nameindex

import click
from click.shell_completion import CompletionItem

from raftctl.output.command_connection import CommandConnection
from raftd.client import calls
from raftd.ha.base.failure import Failure
from raftd.ha.systemd import services
from raftd.workloads.keys import DISK_USERS, DISKS, JOBS, MUTES, SERVICES

TIMEOUT_S = 0.5
MAX_KEYS = 200


def complete_members(
    ctx: click.Context, _argument: click.Parameter, start: str
) -> list[CompletionItem]:
    """Complete the names of the cluster members that the local node knows."""
    return _completed(ctx, start, _members)


def complete_clients(
    ctx: click.Context, _argument: click.Parameter, start: str
) -> list[CompletionItem]:
    """Complete the names of the clients of the etcd port."""
    return _completed(ctx, start, _clients)


def complete_keys(
    ctx: click.Context, _argument: click.Parameter, start: str
) -> list[CompletionItem]:
    """Complete the first MAX_KEYS keys that begin with `start`, each up to its next "/"."""
    return _completed(ctx, start, _keys)


def complete_locks(
    ctx: click.Context, _argument: click.Parameter, start: str
) -> list[CompletionItem]:
    """Complete the names of the locks that are currently held."""
    return _completed(ctx, start, _locks)


def complete_files(
    _ctx: click.Context, _argument: click.Parameter, start: str
) -> list[CompletionItem]:
    """Delegate the completion of file names to the shell."""
    return [CompletionItem(start, type="file")]


def complete_jobs(
    ctx: click.Context, _argument: click.Parameter, start: str
) -> list[CompletionItem]:
    """Complete the names of the jobs that have run."""
    return _completed(ctx, start, _jobs)


def complete_disks(
    ctx: click.Context, _argument: click.Parameter, start: str
) -> list[CompletionItem]:
    """Return the names of the replicated disks."""
    return _completed(ctx, start, _disks)


def complete_disk_users(
    ctx: click.Context, _argument: click.Parameter, start: str
) -> list[CompletionItem]:
    """Complete the names of the units that are recorded as using a replicated disk."""
    return _completed(ctx, start, _disk_users)


def complete_recorded_units(
    ctx: click.Context, _argument: click.Parameter, start: str
) -> list[CompletionItem]:
    """Complete the names of all units that were ever elected, including those without an agent."""
    return _completed(ctx, start, _recorded_units)


def complete_record_items(
    ctx: click.Context, _option: click.Parameter, start: str
) -> list[CompletionItem]:
    """Complete the items in the record of the unit on the command line."""

    def items(connection: CommandConnection, _start: str) -> list[str]:
        from raftd.ha.cluster import records, survey  # noqa: PLC0415

        word = ctx.params.get("unit") or next(iter(ctx.args), "")
        return records.read(connection, survey.unit_named(connection, word), stale=True).needs.items

    return _completed(ctx, start, items)


def complete_services(
    _ctx: click.Context, _option: click.Parameter, start: str
) -> list[CompletionItem]:
    """Complete the names of this host's systemd services."""
    return [CompletionItem(unit) for unit in services.names(start)]


def complete_interfaces(_ctx: click.Context, _option: click.Parameter, start: str) -> list[str]:
    """Complete the names of this host's network interfaces."""
    return [name for _, name in if_nameindex() if _can_offer(name, start)]


def complete_units(
    ctx: click.Context, _argument: click.Parameter, start: str
) -> list[CompletionItem]:
    """Complete the names of the units that `raftctl units` shows."""
    return _completed(ctx, start, _units)


def complete_subjects(
    ctx: click.Context, _argument: click.Parameter, start: str
) -> list[CompletionItem]:
    """Complete the subjects of the current findings that have the code on the command line."""

    def subjects(connection: CommandConnection, _start: str) -> list[str]:
        from raftd.ha.cluster import node_calls  # noqa: PLC0415

        findings = connection.do(node_calls.status()).findings
        return [finding.subject for finding in findings if finding.code == ctx.params["code"]]

    return _completed(ctx, start, subjects)


def complete_mutes(
    ctx: click.Context, argument: click.Parameter, start: str
) -> list[CompletionItem]:
    """Complete the code or the subject of a stored mute."""
    prefix = MUTES if argument.name == "code" else f"{MUTES}{ctx.params['code']}/"

    def names(connection: CommandConnection, start: str) -> list[str]:
        return sorted({key[len(prefix) :].rstrip("/") for key in _keys(connection, prefix + start)})

    return _completed(ctx, start, names)


def _completed(
    ctx: click.Context, start: str, find: Callable[[CommandConnection, str], list[str]]
) -> list[CompletionItem]:
    connection = ctx.ensure_object(CommandConnection)
    connection.timeout = TIMEOUT_S
    try:
        found = find(connection, start)
    except (Failure, LookupError, TypeError, ValueError):
        return []  # a message would appear in the user's command line
    return [CompletionItem(word) for word in found if _can_offer(word, start)]


def _can_offer(word: str, start: str) -> bool:
    """Return whether `word` is safe to offer as a completion of `start`.

    Quoting does not protect every word. A leading "-" makes it an option, shells expand a leading
    "~" or "=", and between backticks they remove one level of backslashes."""
    if not word.startswith(start) or not word.isprintable() or (not start and word[:1] in "-~="):
        return False
    return not re.search(r"[`\ufffd]|\\(?!\w)", word[len(start) :])


def _members(connection: CommandConnection, _start: str) -> list[str]:
    from raftd.ha.cluster import node_calls  # noqa: PLC0415

    return [member.name for member in connection.do(node_calls.status()).members]


def _clients(connection: CommandConnection, _start: str) -> list[str]:
    from raftd.ha.cluster import node_calls  # noqa: PLC0415

    return [client.name for client in connection.do(node_calls.clients(stale=True))]


def _keys(connection: CommandConnection, start: str) -> list[str]:
    # A stale read needs no quorum, and outdated keys are harmless here.
    page = connection.do(calls.keys(start, limit=MAX_KEYS, stale=True))
    return list(dict.fromkeys(_to_next_slash(item.key, len(start)) for item in page.items))


def _locks(connection: CommandConnection, _start: str) -> list[str]:
    from raftd.ha.cluster import lease_calls  # noqa: PLC0415

    claims = connection.do(lease_calls.claims(stale=True))
    names = (claim.lock.decode(errors="replace") for claim in claims)
    # Hide raftd's internal locks; `raftctl units` shows them.
    return [name for name in dict.fromkeys(names) if not name.startswith("raftd/")]


def _jobs(connection: CommandConnection, start: str) -> list[str]:
    from raftd.ha.jobs import hosts  # noqa: PLC0415

    names = [key.removeprefix(JOBS) for key in _keys(connection, JOBS + start)]
    return sorted({*names, *hosts.read(connection, start, stale=True)})


def _disks(connection: CommandConnection, start: str) -> list[str]:
    return [key.removeprefix(DISKS) for key in _keys(connection, DISKS + start)]


def _disk_users(connection: CommandConnection, start: str) -> list[str]:
    return [key.split("/")[2] for key in _keys(connection, DISK_USERS + start)]


def _recorded_units(connection: CommandConnection, start: str) -> list[str]:
    keys = _keys(connection, SERVICES + start)
    return [key.removeprefix(SERVICES).removesuffix(".service") for key in keys]


def _units(connection: CommandConnection, _start: str) -> list[str]:
    from raftd.ha.cluster.survey import units  # noqa: PLC0415

    return [name.removesuffix(".service") for name in units(connection, stale=True)]


def _to_next_slash(text: str, begin: int) -> str:
    end = text.find("/", begin)
    return text if end < 0 else text[: end + 1]
