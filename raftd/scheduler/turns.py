"""`Turns`: round-robin scheduling among users, then their processes, then their connections."""

from __future__ import annotations

from collections import OrderedDict
from typing import Generic, NamedTuple, Protocol, TypeVar


class Owner(NamedTuple):
    """The process that opened a connection, and its user. For a remote client, `uid` is its name,
    and `pid` a number for its host."""

    uid: int | str
    pid: int


class Owned(Protocol):
    owner: Owner


T = TypeVar("T", bound=Owned)


class Turns(Generic[T]):
    """Connections that wait for their turn."""

    def __init__(self) -> None:
        self._users: OrderedDict[int | str, OrderedDict[int, OrderedDict[T, None]]] = OrderedDict()

    def __bool__(self) -> bool:
        return bool(self._users)

    def __contains__(self, connection: T) -> bool:
        uid, pid = connection.owner
        processes = self._users.get(uid)
        return processes is not None and connection in processes.get(pid, ())

    def add(self, connection: T) -> bool:
        """Queue `connection`. Return False, and change nothing, if it is already queued."""
        uid, pid = connection.owner
        processes = self._users.setdefault(uid, OrderedDict())
        connections = processes.setdefault(pid, OrderedDict())
        if connection in connections:
            return False
        connections[connection] = None
        return True

    def next(self) -> T:
        """Remove and return the connection whose turn it is. Other users are next."""
        uid, processes = self._users.popitem(last=False)
        pid, connections = processes.popitem(last=False)
        connection, _ = connections.popitem(last=False)
        if connections:
            processes[pid] = connections
        if processes:
            self._users[uid] = processes
        return connection

    def take_more(self, owner: Owner, most: int) -> list[T]:
        """Remove and return up to `most` items of `owner`, out of turn."""
        processes = self._users.get(owner.uid, OrderedDict())
        items = processes.get(owner.pid, OrderedDict())
        taken = [items.popitem(last=False)[0] for _ in range(min(most, len(items)))]
        if not items:
            processes.pop(owner.pid, None)
        if not processes:
            self._users.pop(owner.uid, None)
        return taken

    def put_back(self, items: list[T]) -> None:
        """Queue `items` before the other items of their owner."""
        for item in reversed(items):
            self.add(item)
            self._users[item.owner.uid][item.owner.pid].move_to_end(item, last=False)
