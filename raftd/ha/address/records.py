"""`NamedTuple` for classes without methods, because importing typing would delay each failover."""

from __future__ import annotations

from collections import namedtuple

__all__ = ["NamedTuple"]

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import NamedTuple
else:

    class _Builder(type):
        def __new__(cls, name: str, _bases: object, body: dict) -> type:
            fields = body["__annotations__"]
            defaults = [body[each] for each in fields if each in body]
            return namedtuple(name, fields, defaults=defaults)  # noqa: PYI024

    NamedTuple = type.__new__(_Builder, "NamedTuple", (), {})
