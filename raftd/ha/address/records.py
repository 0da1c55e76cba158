"""`NamedTuple` for classes without methods, because importing typing would delay each failover."""

from __future__ import annotations

from collections import namedtuple

__all__ = ["NamedTuple"]

# Type checkers treat this name as true, so they see the real NamedTuple.
TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import NamedTuple
else:

    class _Builder(type):
        """The metaclass of NamedTuple, which Python calls for `class Name(NamedTuple): ...`."""

        def __new__(cls, name: str, _bases: object, body: dict) -> type:
            """Return a collections.namedtuple with the annotated fields and their defaults.

            Everything else in the body of the class is discarded, including methods."""
            fields = body["__annotations__"]
            defaults = [body[field] for field in fields if field in body]
            return namedtuple(name, fields, defaults=defaults)  # noqa: PYI024

    # Calling _Builder would turn the base class itself into a tuple, so this bypasses its __new__.
    NamedTuple = type.__new__(_Builder, "NamedTuple", (), {})
