"""The errors for membership changes that are refused."""

from __future__ import annotations


class ChangeRefused(Exception):
    """The change is not possible with the present members; the message says why."""


class NothingToDo(ChangeRefused):
    """The members are already as the change would make them."""


def no_member(name: str) -> str:
    """Return the message for a change that names a nonexistent member."""
    return f"there is no member {name}"
