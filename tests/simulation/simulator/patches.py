"""Attributes of modules and classes that are changed for a while."""

from __future__ import annotations

import inspect
import textwrap
from typing import Any, Self


class Patches:
    """At the end of a `with`, everything is as it was before."""

    def __init__(self) -> None:
        self._undo: list[tuple[Any, str, Any]] = []

    def set(self, owner: Any, name: str, value: Any) -> Any:
        """Put `value` in the place of `owner.name`, which must exist. Returns the old one."""
        old = owner.__dict__[name]
        self._undo.append((owner, name, old))
        setattr(owner, name, value)
        return old

    def edit(self, owner: Any, name: str, old: str, new: str) -> None:
        """Replace the text `old`, which must occur exactly once, in the source of a function or
        property. A mutation of one condition then needs no copy of the code around it."""
        member = owner.__dict__[name]
        function = member.fget if isinstance(member, property) else member
        source = textwrap.dedent(inspect.getsource(function))
        assert source.count(old) == 1, f"{name} has changed: update the mutation of {old!r}"
        defined: dict[str, Any] = {}
        exec(source.replace(old, new), function.__globals__, defined)
        self.set(owner, name, defined[name])

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, _: type[BaseException] | None, error: BaseException | None, traceback: object
    ) -> None:
        while self._undo:
            setattr(*self._undo.pop())
