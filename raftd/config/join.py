"""Generates the configuration file for a new host, and parses its `join` setting.

`join = "CLUSTER:INDEX"` has the id of the cluster in hex, and the index of the log entry that
admitted the node. With it, the node creates its data directory as a member of this cluster. It
knows no other members yet, and waits until the leader contacts it.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping

import msgspec

from raftd.wire import address
from raftd.wire.address import Address

_FORM = re.compile(r"([0-9a-f]{32}):([1-9][0-9]{0,18})")


class Join(msgspec.Struct, frozen=True):
    cluster_id: bytes
    index: int

    def __str__(self) -> str:
        return f"{self.cluster_id.hex()}:{self.index}"


def parse(text: str) -> Join:
    """Read the value of the setting. Raises ValueError."""
    found = _FORM.fullmatch(text)
    if found is None or int(found[2]) >= 2**63:
        raise ValueError(f"{text[:60]!r} is not a valid join value")
    return Join(bytes.fromhex(found[1]), int(found[2]))


def configuration_file(
    name: str, join: Join, members: Mapping[str, str], settings: Mapping[str, object]
) -> str:
    """Return the configuration file for the host of `name`, which is one of `members`.

    `settings` are those that must be the same on all hosts and differ from their defaults. Their
    values are integers or lists of integers."""
    lines = [
        f"# /etc/raftd/{name}.toml on the host of {name}. For this node only, and only once: if",
        "# its data is lost, remove the member and add it again.",
        f'name = "{name}"',
        f'join = "{join}"',
    ]
    limits = []
    for key, value in settings.items():
        assignment = f"{key} = {json.dumps(value)}"
        if key.startswith("limits."):
            limits.append(assignment.removeprefix("limits."))
        else:
            lines.append(assignment)
    own = address.parse(members[name])
    lines += _plaintext(own, [url for member, url in members.items() if member != name])
    if own.is_encrypted:
        lines.append(
            f"# Put ca.pem, {name}.pem and {name}.key into tls/ beside it (raftd certificates)."
        )
    if limits:
        lines += ["", "[limits]", *limits]
    lines += ["", "[members]"]
    lines += [f"{toml_key(member)} = {json.dumps(url)}" for member, url in sorted(members.items())]
    return "\n".join(lines) + "\n"


def _plaintext(own: Address, others: list[str]) -> list[str]:
    """Return the lines that allow plaintext if other members use it. If only the new member uses
    plaintext, return a comment that explains the administrator's options."""
    if any(address.parse(url).is_plaintext for url in others):
        return [
            "allow_plaintext = true  # anyone who reaches the ports can read and change all data"
        ]
    if not own.is_plaintext:
        return []
    return [
        "# The other members use TLS, but this one does not: anyone who reaches it could read",
        "# and change all data. Give it a tls+tcp:// address (raftctl members set-address), or set",
        "# this in the configurations of all members:",
        "#allow_plaintext = true",
    ]


def toml_key(name: str) -> str:
    """Return a member's name as a TOML key, quoted if necessary."""
    return f'"{name}"' if "." in name else name
