"""`Observer`: what the kernel and a client see of the sets. It never asks raftd or systemd."""

from __future__ import annotations

import socket
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from tests.hosts.chaos.shapes import TICK_PORT, Shape
from tests.hosts.package.hosts import ADDRESSES, CLIENT, Hosts

TIMEOUT_S = 1.0

Parts = dict[str, set[str]]
"""For each host that has anything of a set: its processes, addresses, mount or socket."""


class Absence(NamedTuple):
    """The first and the last of a series of looks that found a set on no host."""

    begin: float
    end: float


class Observer:
    """`look` and `ask` must be called again and again. Times are those of `time.monotonic`."""

    def __init__(self, hosts: Hosts, shapes: Sequence[Shape]) -> None:
        self._hosts = hosts
        self._shapes = shapes
        self.parts: dict[str, Parts] = {each.name: {} for each in shapes}
        self.answered = {each.name: 0.0 for each in shapes}
        """When the last question that got an answer was asked. 0 before the first start."""
        self.gaps: dict[str, list[tuple[float, float]]] = {each.name: [] for each in shapes}
        """The times of the answers before and after each series of unanswered questions."""
        self._unanswered: set[str] = set()
        self.absences: dict[str, list[Absence]] = {shape.name: [] for shape in shapes}
        """The completed periods in which no host had a part of the set, since its first answer."""
        self._absent: dict[str, Absence] = {}

    def look(self) -> None:
        """Two hosts are listed for a set only if they had their parts at the same moment."""
        began = time.monotonic()
        seen = {node: self._parts_on(node) for node in self._hosts}
        for shape in self._shapes:
            parts = {node: seen[node][shape.name] for node in seen if seen[node][shape.name]}
            if len(parts) > 1:  # perhaps it has moved between two looks
                parts = {node: parts[node] & self._parts_on(node)[shape.name] for node in parts}
            self.parts[shape.name] = {node: found for node, found in parts.items() if found}
            self._note_absence(shape.name, began)

    def _note_absence(self, name: str, look_began: float) -> None:
        absence = self._absent.pop(name, None)
        if self.parts[name]:
            if absence is not None:
                self.absences[name].append(absence)
        elif self.answered[name]:
            begin = absence.begin if absence else time.monotonic()
            self._absent[name] = Absence(begin, look_began)

    def _parts_on(self, node: str) -> dict[str, set[str]]:
        host = self._hosts[node]
        found: dict[str, set[str]] = {each.name: set() for each in self._shapes}
        with suppress(OSError):  # the host is off
            process = host.process_directory()
            routes = (process / "net/fib_trie").read_text()
            mounts = (process / "mounts").read_text()
            for shape in self._shapes:
                parts = found[shape.name]
                parts.update(each for each in shape.addresses if f" {each}\n" in routes)
                if not shape.only_addresses_move and host.has_processes(shape.service):
                    parts.add(shape.service)
                if shape.slice and host.has_processes(f"../machine.slice/{shape.slice}"):
                    parts.add(shape.slice)
                if shape.mount and f" {shape.mount} " in mounts:
                    parts.add(shape.mount)
                if shape.socket and Path(f"{process}/root{shape.socket}").exists():
                    parts.add(shape.socket)
        return found

    def ask(self, shape: Shape) -> None:
        """Be a client of the set once. The thread must be in the hosts' network."""
        before = self.answered[shape.name]
        self._ask(shape)
        if self.answered[shape.name] == before:
            self._unanswered.add(shape.name)
        elif shape.name in self._unanswered:
            self._unanswered.remove(shape.name)
            self.gaps[shape.name].append((before, time.monotonic()))

    def _ask(self, shape: Shape) -> None:
        asked = time.monotonic()
        if not shape.port:
            if _hears_tick():
                self.answered[shape.name] = time.monotonic()
        elif shape.addresses:
            if all(_answers(each, shape.port) for each in shape.addresses):
                self.answered[shape.name] = asked
        else:
            likely_first = sorted(ADDRESSES, key=lambda node: node not in self.parts[shape.name])
            if any(_answers(ADDRESSES[node], shape.port) for node in likely_first):
                self.answered[shape.name] = asked


def _answers(address: str, port: int) -> bool:
    """MariaDB answers that it does not know the client, which will do."""
    with suppress(OSError), socket.create_connection((address, port), TIMEOUT_S) as server:
        server.sendall(b"GET / HTTP/1.0\r\n\r\n")
        return bool(server.recv(1000))
    return False


def _hears_tick() -> bool:
    with socket.socket(type=socket.SOCK_DGRAM) as listener, suppress(TimeoutError):
        listener.bind((CLIENT, TICK_PORT))
        listener.settimeout(5)
        return bool(listener.recv(10))
    return False
