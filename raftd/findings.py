"""Findings: problems that raftd has diagnosed, each with its cause and the next command to run.

A component of a node supplies what it has observed as `Fact` values. Plain functions create the
findings: raftd.node.diagnosis those about members, and raftd.api.diagnosis those about services,
disks, jobs and reboots. `ordered` then prepares the list for a status.

raftd.workloads.finding_codes defines each code, and docs/reference/findings.md explains it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

import msgspec
from msgspec.structs import replace

from raftd.workloads.finding_codes import CODES, CRITICAL, WARNING, Blocks, Subject, kind_of

__all__ = [
    "CLUSTER",
    "CODES",
    "CRITICAL",
    "WARNING",
    "Fact",
    "Facts",
    "Finding",
    "by_host",
    "finding",
    "ordered",
]

CLUSTER = "cluster"
"""The subject of a finding that is not about one member, unit or job."""
_RANKS = {code: rank for rank, code in enumerate(CODES)}


class Fact(msgspec.Struct, frozen=True):
    """A problem that a component of this node has observed. The fields are those of `Finding`."""

    code: str
    cause: str
    command: str | None = None
    """None suggests reading this node's journal."""
    subject: str | None = None
    """None stands for this node."""
    host: str | None = None
    """None stands for this node."""
    never_muted: bool = False


Facts = Callable[[], Iterable[Fact]]
"""Returns a component's current facts, without waiting or accessing a file."""


class Finding(msgspec.Struct, frozen=True):
    code: str
    severity: str
    subject: str
    """The member, unit, disk, job or setting that is affected, or CLUSTER."""
    cause: str
    """A statement for people, shown after the subject. Programs must rely on `code` instead."""
    command: str
    host: str | None = None
    """The member on whose host to run the command, or None for any host."""
    blocks_reboot: bool = False
    """Whether the host of the node that was asked must not reboot."""
    muted: bool = False
    """Whether an administrator has accepted this warning. No safety decision may depend on it."""
    never_muted: bool = False
    """Whether the code or one of the causes is so serious that no mute applies."""
    involved: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    """The members for `Blocks.INVOLVED_HOSTS`. `ordered` evaluates and removes this field."""


def finding(
    code: str,
    subject: str,
    cause: str,
    command: str,
    on: str | None = None,
    *,
    involved: Iterable[str] = (),
    never_muted: bool = False,
) -> Finding:
    """Create a finding with the properties of its code. `on` is the host for the command.

    Pass `never_muted` for a dangerous cause of a code that also has harmless ones."""
    return Finding(
        code,
        CODES[code].severity,
        subject,
        cause,
        command,
        on,
        never_muted=never_muted,
        involved=tuple(involved),
    )


def by_host(problems: Iterable[tuple[str, str]]) -> str:
    """Describe pairs of a host and its problem, as in "on a, b: one problem; on c: another"."""
    hosts: dict[str, list[str]] = {}
    for host, problem in problems:
        hosts.setdefault(problem, []).append(host)
    return "; ".join(f"on {', '.join(names)}: {problem}" for problem, names in hosts.items())


def ordered(findings: Iterable[Finding], node: str) -> tuple[Finding, ...]:
    """Return one finding for each code and subject, for the status of `node`.

    The critical findings come first. The order is otherwise that of CODES."""
    causes: dict[tuple[str, str], list[Finding]] = {}
    for reported in findings:
        cause = _evaluate(reported, node)
        causes.setdefault((cause.code, cause.subject), []).append(cause)
    joined = [_join(group) for group in causes.values()]
    return tuple(sorted(joined, key=_position))


def _evaluate(reported: Finding, node: str) -> Finding:
    """Apply the rules of a finding's code, for the status of `node`."""
    is_serious = reported.severity == CRITICAL or kind_of(reported.code).never_muted
    return replace(
        reported,
        blocks_reboot=reported.blocks_reboot or _blocks_reboot(reported, node),
        never_muted=reported.never_muted or is_serious,
        involved=msgspec.UNSET,
    )


def _join(causes: list[Finding]) -> Finding:
    """Combine the findings with one code and subject. The most urgent cause comes first, and
    provides the severity and the command. Each other command stays with its cause."""
    first, *others = sorted(causes, key=_urgency, reverse=True)
    texts = {first.cause: first.cause}
    for other in others:
        text = other.cause
        if (other.command, other.host) != (first.command, first.host):
            where = f", on {other.host}" if other.host else ""
            text += f" (next{where}: `{other.command}`)"
        texts.setdefault(other.cause, text)
    return replace(
        first,
        cause=". Also: ".join(texts.values()),
        blocks_reboot=any(cause.blocks_reboot for cause in causes),
        muted=all(cause.muted for cause in causes),
    )


def _urgency(cause: Finding) -> tuple[bool, bool, bool]:
    return cause.severity == CRITICAL, cause.never_muted, cause.blocks_reboot


def _blocks_reboot(reported: Finding, node: str) -> bool:
    """Return whether a finding blocks a reboot of the host of `node`."""
    kind = kind_of(reported.code)
    is_subject = Subject.MEMBER in kind.subject and reported.subject == node
    if kind.blocks is Blocks.INVOLVED_HOSTS:
        return is_subject or node in (reported.involved or ())
    if kind.blocks is Blocks.OTHER_HOSTS:
        return not is_subject
    return kind.blocks is Blocks.ALL_HOSTS


def _position(listed: Finding) -> tuple[bool, int, str]:
    rank = _RANKS.get(listed.code, len(_RANKS))  # a newer member may report an unknown code
    return listed.severity != CRITICAL, rank, listed.subject
