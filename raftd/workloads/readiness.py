"""Tells from the cluster status whether a member's host could take a set over now."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

DATA_LOST = "has lost its data files"
"""The only value of `why_not_spare` with which a node keeps working, until its next restart."""


def why_not_ready(member: Mapping[str, Any]) -> str:
    """Return why the member's agents could not use a lock now, or an empty string.

    `member` is an entry of the cluster status. The reason is a phrase that follows its name."""
    if not member["reachable"]:
        return "does not respond"
    if member.get("problem"):
        return f"reports a problem ({member['problem']})"
    reason = member.get("why_not_spare") or ""
    return "" if reason == DATA_LOST else reason
