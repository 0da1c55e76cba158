"""Mutes: the warnings that an administrator has accepted.

The key is raftd/mutes/CODE/SUBJECT, or raftd/mutes/CODE for all subjects. The value is
{"until_ms": UNIX_TIME}, with 0 for no expiry. A mute has no lease, because a restore revokes all
leases. Readers ignore an expired mute, and the next `raftctl mute` or `unmute` deletes it.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import NamedTuple

from raftd.workloads import stored_json
from raftd.workloads.finding_codes import CODES, WARNING

MUTABLE = [code for code, kind in CODES.items() if kind.can_be_muted]


class Mute(NamedTuple):
    code: str
    subject: str
    """Empty for all subjects. The suffix .service is optional."""
    until_ms: int = 0

    def covers(self, code: str, severity: str, subject: str) -> bool:
        """Return whether the mute applies to a finding, regardless of its expiry."""
        is_named = self.subject in {"", subject, subject.removesuffix(".service")}
        return code == self.code and severity == WARNING and is_named

    def has_expired(self, now_ms: int) -> bool:
        return 0 < self.until_ms <= now_ms


def encode(mute: Mute) -> tuple[str, str]:
    """Return the key without its prefix, and the value."""
    name = f"{mute.code}/{mute.subject}" if mute.subject else mute.code
    return name, json.dumps({"until_ms": mute.until_ms})


def decode_all(records: Mapping[str, str]) -> dict[str, Mute]:
    """Parse records whose keys have no prefix, and omit the invalid ones."""
    found = {}
    for name, value in records.items():
        code, slash, subject = name.partition("/")
        until_ms = stored_json.valid_fields(Mute, value).get("until_ms", -1)
        if code in MUTABLE and until_ms >= 0 and (subject or not slash):
            found[name] = Mute(code, subject, until_ms)
    return found
