"""`Reader` reads files of bbolt, etcd's database. raftd.etcd.bbolt describes the format."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import BinaryIO

from raftd.etcd.bbolt import (
    BRANCH,
    BRANCH_ELEMENT,
    BUCKET,
    HEADER,
    LEAF,
    LEAF_ELEMENT,
    MAGIC,
    META,
    VERSION,
    Pair,
    fnv1a,
)

_PAGE_SIZES = [1 << bits for bits in range(9, 17)]
_MAX_DEPTH = 64


class Malformed(ValueError):
    """The file is invalid. The message gives the reason."""


def is_bbolt_file(file: BinaryIO) -> bool:
    """Return whether the file begins like a bbolt database."""
    file.seek(HEADER.size)
    return file.read(len(MAGIC)) == MAGIC


class Reader:
    """Reads the first `size` bytes of `file`. Raises Malformed, OSError."""

    def __init__(self, file: BinaryIO, size: int) -> None:
        self._file = file
        self._size = size
        self._page_size = META.unpack(self._read(HEADER.size, META.size))[2]
        if self._page_size not in _PAGE_SIZES:
            raise Malformed(f"invalid page size {self._page_size}")
        metas = [self._meta(0), self._meta(1)]
        valid = [meta for meta in metas if meta is not None]
        if not valid:
            raise Malformed(f"no valid meta page of bbolt version {VERSION}")
        _, root_page = max(valid)  # the meta page with the newer transaction counts
        seen: set[int] = set()
        root = self._node(root_page, seen)
        self.buckets = dict(self._walk(root, seen, 0))

    def pairs(
        self, bucket: bytes, progress: Callable[[int], None] = lambda _: None
    ) -> Iterator[Pair]:
        """Yield (key, value) in ascending key order. `progress` gets the bytes read so far."""
        seen: set[int] = set()
        last = b""
        pages = 0
        for pair in self._walk(self._root(bucket, seen), seen, 0):
            if pair[0] <= last:
                raise Malformed(f"the bucket {bucket.decode()} is not sorted")
            last = pair[0]
            if len(seen) > pages:
                pages = len(seen)
                progress(pages * self._page_size)
            yield pair

    def last_key(self, bucket: bytes) -> bytes:
        """Return the last key in the bucket, or b"" if the bucket is empty or missing."""
        seen: set[int] = set()
        root = self._root(bucket, seen)
        for key, _ in self._walk(root, seen, 0, only_last=True):
            return key
        return b""

    def _root(self, bucket: bytes, seen: set[int]) -> bytes:
        if (head := self.buckets.get(bucket)) is None:
            return HEADER.pack(0, LEAF, 0, 0)
        if len(head) < BUCKET.size:
            raise Malformed(f"the bucket {bucket.decode()} is truncated")
        (root,) = BUCKET.unpack_from(head)
        return self._node(root, seen) if root else head[BUCKET.size :]

    def _meta(self, page: int) -> tuple[int, int] | None:
        """Return the transaction ID and root page from a meta page, or None if it is invalid."""
        data = self._read(page * self._page_size + HEADER.size, META.size + 8)
        magic, version, _, _, root, *_, transaction = META.unpack_from(data)
        is_valid = (magic, version, data[-8:]) == (MAGIC, VERSION, fnv1a(data[:-8]))
        return (transaction, root) if is_valid else None

    def _node(self, page: int, seen: set[int]) -> bytes:
        start = page * self._page_size
        page_id, _, _, overflow = HEADER.unpack(self._read(start, HEADER.size))
        node = self._read(start, (1 + overflow) * self._page_size)
        pages = range(page, page + 1 + overflow)
        if page_id != page or not seen.isdisjoint(pages):
            raise Malformed(f"page {page} has the wrong ID or is referenced twice")
        seen.update(pages)
        return node

    def _walk(
        self, node: bytes, seen: set[int], depth: int, only_last: bool = False
    ) -> Iterator[Pair]:
        if len(node) < HEADER.size or depth > _MAX_DEPTH:
            raise Malformed("a bucket is truncated or its tree is too deep")
        page, kind, count, _ = HEADER.unpack_from(node)
        end = HEADER.size + count * LEAF_ELEMENT.size
        if kind not in (BRANCH, LEAF) or end > len(node):
            raise Malformed(f"page {page} is not a valid branch or leaf page")
        elements = range(HEADER.size, end, LEAF_ELEMENT.size)
        if only_last:
            elements = elements[-1:]
        for element in elements:
            if kind == BRANCH:
                child = BRANCH_ELEMENT.unpack_from(node, element)[2]
                yield from self._walk(self._node(child, seen), seen, depth + 1, only_last)
                continue
            _, distance, key_size, value_size = LEAF_ELEMENT.unpack_from(node, element)
            key = element + distance
            value = key + key_size
            if key < end or value + value_size > len(node):
                raise Malformed(f"the values of page {page} overlap or exceed the page")
            end = value + value_size
            yield node[key:value], node[value:end]

    def _read(self, start: int, size: int) -> bytes:
        if start + size <= self._size:
            self._file.seek(start)
            data = self._file.read(size)
            if len(data) == size:
                return data
        raise Malformed(f"the database ends before byte {start + size}")
