"""The files of bbolt, etcd's database: `Reader` and `write`.

A file consists of pages. Pages 0 and 1 are meta pages: the valid one with the higher transaction
number names the root of a B+ tree. The values in that tree are buckets, which are trees again. A
node of a tree has a header, an array of elements, and their keys and values. It may overflow into
further pages. A small bucket has its only node inline, in its value. Numbers are little-endian.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from struct import Struct
from typing import BinaryIO

Pair = tuple[bytes, bytes]

_HEADER = Struct("<QHHI")  # page, kind, elements, further pages
_META = Struct("<4sIIIQQQQQ")  # magic, version, page size, 0, root, 0, freelist, pages, transaction
_BRANCH_ELEMENT = Struct("<IIQ")  # distance to the key, key size, child
_LEAF_ELEMENT = Struct("<IIII")  # is a bucket, distance to the key, key size, value size
_BUCKET = Struct("<Q8x")  # root; 0: inline
_BRANCH, _LEAF, _META_PAGE, _FREELIST = 1, 2, 4, 16
_MAGIC = bytes.fromhex("edda0ced")
_VERSION = 2
_PAGE_SIZES = [1 << bits for bits in range(9, 17)]
_MAX_DEPTH = 64


class Malformed(ValueError):
    """The message says what is wrong with the file."""


def begins_like_one(file: BinaryIO) -> bool:
    file.seek(_HEADER.size)
    return file.read(len(_MAGIC)) == _MAGIC


class Reader:
    """Reads the first `size` bytes of `file`. Raises Malformed, OSError."""

    def __init__(self, file: BinaryIO, size: int) -> None:
        self._file = file
        self._size = size
        self._page_size = _META.unpack(self._read(_HEADER.size, _META.size))[2]
        if self._page_size not in _PAGE_SIZES:
            raise Malformed(f"its page size is {self._page_size}")
        valid = [meta for page in (0, 1) if (meta := self._meta(page))]
        if not valid:
            raise Malformed(f"it has no valid meta page of bbolt's version {_VERSION}")
        seen: set[int] = set()
        self.buckets = dict(self._walk(self._node(max(valid)[1], seen), seen, 0))

    def pairs(
        self, bucket: bytes, progress: Callable[[int], None] = lambda _: None
    ) -> Iterator[Pair]:
        """Keys in ascending order, with their values. `progress` gets the bytes read so far."""
        seen: set[int] = set()
        last, pages = b"", 0
        for pair in self._walk(self._root(bucket, seen), seen, 0):
            if pair[0] <= last:
                raise Malformed(f"the bucket {bucket.decode()} is not sorted")
            last = pair[0]
            if len(seen) > pages:
                pages = len(seen)
                progress(pages * self._page_size)
            yield pair

    def last_key(self, bucket: bytes) -> bytes:
        """Empty if there is none."""
        seen: set[int] = set()
        return next(self._walk(self._root(bucket, seen), seen, 0, only_last=True), (b"", b""))[0]

    def _root(self, bucket: bytes, seen: set[int]) -> bytes:
        if (head := self.buckets.get(bucket)) is None:
            return _HEADER.pack(0, _LEAF, 0, 0)
        if len(head) < _BUCKET.size:
            raise Malformed(f"the bucket {bucket.decode()} is cut short")
        (root,) = _BUCKET.unpack_from(head)
        return self._node(root, seen) if root else head[_BUCKET.size :]

    def _meta(self, page: int) -> tuple[int, int] | None:
        """The transaction and the root, if the page is valid."""
        data = self._read(page * self._page_size + _HEADER.size, _META.size + 8)
        magic, version, _, _, root, *_, transaction = _META.unpack_from(data)
        is_valid = (magic, version, data[-8:]) == (_MAGIC, _VERSION, _fnv1a(data[:-8]))
        return (transaction, root) if is_valid else None

    def _node(self, page: int, seen: set[int]) -> bytes:
        start = page * self._page_size
        own, _, _, further = _HEADER.unpack(self._read(start, _HEADER.size))
        node = self._read(start, (1 + further) * self._page_size)
        pages = range(page, page + 1 + further)
        if own != page or not seen.isdisjoint(pages):
            raise Malformed(f"page {page} is out of place")
        seen.update(pages)
        return node

    def _walk(
        self, node: bytes, seen: set[int], depth: int, only_last: bool = False
    ) -> Iterator[Pair]:
        if len(node) < _HEADER.size or depth > _MAX_DEPTH:
            raise Malformed("a bucket is cut short or too deep")
        page, kind, count, _ = _HEADER.unpack_from(node)
        end = _HEADER.size + count * _LEAF_ELEMENT.size
        if kind not in (_BRANCH, _LEAF) or end > len(node):
            raise Malformed(f"page {page} is not part of a tree")
        elements = range(_HEADER.size, end, _LEAF_ELEMENT.size)
        for element in elements[-1:] if only_last else elements:
            if kind == _BRANCH:
                child = _BRANCH_ELEMENT.unpack_from(node, element)[2]
                yield from self._walk(self._node(child, seen), seen, depth + 1, only_last)
                continue
            _, distance, key_size, value_size = _LEAF_ELEMENT.unpack_from(node, element)
            key = element + distance
            value = key + key_size
            if key < end or value + value_size > len(node):
                raise Malformed(f"the values of page {page} do not fit into it")
            end = value + value_size
            yield node[key:value], node[value:end]

    def _read(self, start: int, size: int) -> bytes:
        if start + size <= self._size:
            self._file.seek(start)
            if len(data := self._file.read(size)) == size:
                return data
        raise Malformed(f"it ends before byte {start + size}")


def write(file: BinaryIO, buckets: Mapping[bytes, Iterable[Pair]], page_size: int = 4096) -> None:
    """Write a database to the empty `file`. Each bucket's keys must ascend."""
    file.seek(2 * page_size)
    freelist = _append(file, page_size, _FREELIST, 0, b"")
    heads = [
        (name, _BUCKET.pack(_write_tree(file, page_size, buckets[name], of_buckets=False)))
        for name in sorted(buckets)
    ]
    root = _write_tree(file, page_size, heads, of_buckets=True)
    pages = file.tell() // page_size
    file.seek(0)
    for transaction in (0, 1):
        meta = _META.pack(_MAGIC, _VERSION, page_size, 0, root, 0, freelist, pages, transaction)
        _append(file, page_size, _META_PAGE, 0, meta + _fnv1a(meta))


def _write_tree(file: BinaryIO, page_size: int, pairs: Iterable[Pair], *, of_buckets: bool) -> int:
    """Write the leaves, then each level of branches. Returns the root."""
    children: dict[bytes, int] = {}
    while len(children) != 1:
        level = {}
        for group in _groups(pairs, page_size):
            elements, data = bytearray(), bytearray()
            for key, value in group:
                distance = len(group) * _LEAF_ELEMENT.size - len(elements) + len(data)
                if children:
                    elements += _BRANCH_ELEMENT.pack(distance, len(key), children[key])
                else:
                    elements += _LEAF_ELEMENT.pack(of_buckets, distance, len(key), len(value))
                data += key + value
            kind, first = _BRANCH if children else _LEAF, group[0][0] if group else b""
            level[first] = _append(file, page_size, kind, len(group), bytes(elements + data))
        children, pairs = level, ((key, b"") for key in level)
    return children.popitem()[1]


def _groups(pairs: Iterable[Pair], page_size: int) -> Iterator[list[Pair]]:
    """What goes into each node. Only a root gets fewer than two: when bbolt rebalances, it panics
    at a branch with one child."""
    full: list[Pair] = []
    group: list[Pair] = []
    used = _HEADER.size
    for pair in pairs:
        size = _LEAF_ELEMENT.size + len(pair[0]) + len(pair[1])
        if len(group) >= 2 and used + size > page_size:
            full, group, used = group, [], _HEADER.size
        group.append(pair)
        used += size
        if full and len(group) == 2:
            yield full
            full = []
    yield full + group


def _append(file: BinaryIO, page_size: int, kind: int, count: int, body: bytes) -> int:
    page, further = file.tell() // page_size, (_HEADER.size + len(body) - 1) // page_size
    node = _HEADER.pack(page, kind, count, further) + body
    file.write(node.ljust((1 + further) * page_size, b"\0"))
    return page


def _fnv1a(data: bytes) -> bytes:
    value = 0xCBF29CE484222325
    for byte in data:
        value = (value ^ byte) * 0x100000001B3 % 2**64
    return value.to_bytes(8, "little")
