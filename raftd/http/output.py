"""`Output`: bytes that wait to be sent. To take some costs the same however many wait."""

from __future__ import annotations


class Output(bytearray):
    __slots__ = ()

    def take(self, most: int) -> bytes:
        data = bytes(self[:most])
        del self[:most]
        return data
