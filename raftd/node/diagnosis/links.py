"""Findings and remedies for a member that cannot be reached: `link_down`, `remedy`, `too_large`.

They report only causes that the calling node's transport has observed, and never guess.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from shlex import quote
from typing import NamedTuple

import msgspec

from raftd.config import shared
from raftd.findings import Finding, finding
from raftd.node.admin.reports import Vitals
from raftd.reports import MemberStatus
from raftd.transport import troubles
from raftd.wire import address

_ENTRY, _APPEND = "limits.entry_bytes", "limits.append_bytes"


class Remedy(NamedTuple):
    """A suggested fix. `advice` is appended to the cause. `command` is to be run on the host of the
    member `on`, or on any host if that is None."""

    advice: str
    command: str
    on: str | None


def remedy(source: str, member: MemberStatus, trouble: str, leader: str | None) -> Remedy | None:
    """Return the fix for the `trouble` that `source` has calling `member`, or None if unknown."""
    if not trouble or (place := _on_network(member)) is None:
        return None
    host = quote(place.host)
    if troubles.is_unresolved(trouble):
        return Remedy(f"fix DNS or /etc/hosts on {source}", f"getent hosts {host}", source)
    if ip := troubles.origin_in(trouble):
        moved = quote(str(msgspec.structs.replace(place, host=ip)))
        command = f"raftctl members set-address {member.name} {moved}"
        # A node that cannot call the leader cannot change the membership.
        on = member.name if member.name == leader else source
        return Remedy(f"if {member.name} has moved there, update its address", command, on)
    if troubles.loses_large(trouble):
        return Remedy("compare the MTUs along the path", f"ping -c 3 -s 8000 {host}", source)
    return None


def link_down(
    source: str, member: MemberStatus, trouble: str, although: str, leader: str | None
) -> Finding:
    """Return the finding that `source` cannot reach `member`. `although` is the evidence that the
    member is running. `trouble` is empty if `source` only knows that it gets no response."""
    why = trouble.removeprefix(f"{member.address}: ") or "requests get no response"
    if (known := remedy(source, member, trouble, leader)) is not None:
        cause = f"{source} cannot reach {member.name} at {member.address}: {why}; {known.advice}"
        return finding("link-down", member.name, cause, known.command, known.on)
    cause = f"{source} cannot reach {member.name} at {member.address}, although {although}: {why}"
    place = _on_network(member)
    command = f"ping -c 3 {quote(place.host)}" if place else f"journalctl -e -u raftd@{source}"
    return finding("link-down", member.name, cause, command, source)


def too_large(vitals: Mapping[str, Vitals]) -> Iterator[Finding]:
    """Report the members whose next entry exceeds their own message limit or their leader's."""
    for leader, own in vitals.items():
        for name, size in own.next_entry_bytes.items():
            for limited in (name, leader):
                if limited in vitals and size > (limit := _message_bytes(vitals[limited], size)):
                    cause = (
                        f"the next log entry ({size} bytes) is too large for {limited}, whose"
                        f" message limit is {limit} bytes; raise {_ENTRY} on {limited} and restart"
                        " that node with `raftctl restart`"
                    )
                    command = f"editor /etc/raftd/{limited}.toml"
                    yield finding("member-problem", name, cause, command, limited)


def _message_bytes(vitals: Vitals, unknown: int) -> int:
    entry, append = vitals.limits.get(_ENTRY, ""), vitals.limits.get(_APPEND, "")
    if not (entry.isdecimal() and append.isdecimal()):
        return unknown
    return shared.message_bytes(int(entry), int(append))


def _on_network(member: MemberStatus) -> address.Address | None:
    try:
        place = address.parse(member.address)
    except address.AddressError:
        return None
    return None if place.path else place
