"""Writes files in the format of bbolt, etcd's database. raftd.offline.etcd reads them.

A file consists of pages. Pages 0 and 1 are meta pages: the valid one with the higher transaction
number names the root of a B+ tree. The values in that tree are buckets, which are trees again. A
node of a tree has a header, an array of elements, and their keys and values. It may overflow into
further pages. A small bucket has its only node inline, in its value. Numbers are little-endian.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from itertools import chain, islice
from struct import Struct
from typing import BinaryIO

Pair = tuple[bytes, bytes]

HEADER = Struct("<QHHI")  # page, kind, elements, further pages
META = Struct("<4sIIIQQQQQ")  # magic, version, page size, 0, root, 0, freelist, pages, transaction
BRANCH_ELEMENT = Struct("<IIQ")  # distance to the key, key size, child
LEAF_ELEMENT = Struct("<IIII")  # is a bucket, distance to the key, key size, value size
BUCKET = Struct("<Q8x")  # root; 0: inline
BRANCH = 1
LEAF = 2
_META_PAGE = 4
_FREELIST = 16
MAGIC = bytes.fromhex("edda0ced")
VERSION = 2
_LEAVES, _LEAVES_OF_BUCKETS, _BRANCHES = range(3)


def write(file: BinaryIO, buckets: Mapping[bytes, Iterable[Pair]], page_size: int = 4096) -> None:
    """Write a database to the empty `file`. Each bucket's keys must be in ascending order."""
    file.seek(2 * page_size)
    freelist = _append(file, page_size, _FREELIST, 0, b"")
    heads = [
        (name, BUCKET.pack(_write_tree(file, page_size, buckets[name], of_buckets=False)))
        for name in sorted(buckets)
    ]
    root = _write_tree(file, page_size, heads, of_buckets=True)
    pages = file.tell() // page_size
    file.seek(0)
    for transaction in (0, 1):
        meta = META.pack(MAGIC, VERSION, page_size, 0, root, 0, freelist, pages, transaction)
        _append(file, page_size, _META_PAGE, 0, meta + fnv1a(meta))


def _write_tree(file: BinaryIO, page_size: int, pairs: Iterable[Pair], *, of_buckets: bool) -> int:
    """Write a B+ tree and return its root page.

    Each level consumes the nodes of the level below as they are written, so only a few nodes are in
    memory."""
    nodes = _write_nodes(file, page_size, pairs, _LEAVES_OF_BUCKETS if of_buckets else _LEAVES)
    first_two = list(islice(nodes, 2))
    while len(first_two) > 1:  # a level with a single node is the root
        nodes = _write_nodes(file, page_size, chain(first_two, nodes), _BRANCHES)
        first_two = list(islice(nodes, 2))
    _, root_page = first_two[0]
    return int.from_bytes(root_page)


def _write_nodes(
    file: BinaryIO, page_size: int, pairs: Iterable[Pair], level: int
) -> Iterator[Pair]:
    """Write one level of a tree. Yield each node's first key and page, for the level above."""
    for group in _groups(pairs, page_size):
        elements = bytearray()
        data = bytearray()
        for key, value in group:
            distance = len(group) * LEAF_ELEMENT.size - len(elements) + len(data)
            if level == _BRANCHES:
                elements += BRANCH_ELEMENT.pack(distance, len(key), int.from_bytes(value))
                data += key
            else:
                is_bucket = level == _LEAVES_OF_BUCKETS
                elements += LEAF_ELEMENT.pack(is_bucket, distance, len(key), len(value))
                data += key + value
        kind = BRANCH if level == _BRANCHES else LEAF
        page = _append(file, page_size, kind, len(group), bytes(elements + data))
        first_key = group[0][0] if group else b""
        yield first_key, page.to_bytes(8)


def _groups(pairs: Iterable[Pair], page_size: int) -> Iterator[list[Pair]]:
    """Split `pairs` into nodes. Only a root gets fewer than two pairs, because bbolt panics when it
    rebalances a branch with one child."""
    full: list[Pair] = []
    group: list[Pair] = []
    used = HEADER.size
    for pair in pairs:
        size = LEAF_ELEMENT.size + len(pair[0]) + len(pair[1])
        if len(group) >= 2 and used + size > page_size:
            # The full node is held back until the next one has two pairs. If that never happens,
            # the two nodes are merged at the end.
            full = group
            group = []
            used = HEADER.size
        group.append(pair)
        used += size
        if full and len(group) == 2:
            yield full
            full = []
    yield full + group


def _append(file: BinaryIO, page_size: int, kind: int, count: int, body: bytes) -> int:
    page = file.tell() // page_size
    further = (HEADER.size + len(body) - 1) // page_size
    node = HEADER.pack(page, kind, count, further) + body
    file.write(node.ljust((1 + further) * page_size, b"\0"))
    return page


def fnv1a(data: bytes) -> bytes:
    value = 0xCBF29CE484222325
    for byte in data:
        value = (value ^ byte) * 0x100000001B3 % 2**64
    return value.to_bytes(8, "little")
