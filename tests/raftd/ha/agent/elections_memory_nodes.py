"""`MemoryNodes`: the cluster of elections_memory.py, with sessions on top of a `KeyStore`.

Any call can be made to fail or hang. A test fails as soon as the lock passes to another host while
node1 still runs the set.
"""

from __future__ import annotations

import json
import math
from base64 import b64decode
from collections import deque
from dataclasses import dataclass
from functools import partial

from raftd.client.blocking import BlockingNetwork
from raftd.client.connection import Connection
from raftd.client.leases import tick
from raftd.client.protocol import KV, LEASES
from raftd.errors import EXPIRED
from raftd.state_machine.kv import queries
from raftd.workloads import keys
from raftd.workloads.status import QueueStatus
from tests.support import canned
from tests.support.fake_daemon import Error
from tests.support.key_store import KeyStore

GRACE_S = 10
_NO_QUORUM = Error(f"{KV}.NoQuorum", {"reason": "no leader"})
_LOCAL_METHODS = {"GetVersion", "GetStatus", "FindStandby", "HandOver"}
_CHANGING_METHODS = {"Session", "Txn", "Revoke", "HandOver"}


@dataclass
class _Session:
    stream: _Stream
    lease: int
    ttl_ms: int
    key: str
    last_reply: dict | None = None


class MemoryNodes:
    """The cluster, as node1 sees it. A call is described by its method and its keys, as in
    "Get raftd/moves/app.service" or "Txn put KEY delete KEY"."""

    def __init__(self, world):
        self._world = world
        self.store = KeyStore()
        self.status = canned.healthy()
        self.failing = set()
        """A call fails immediately if its description contains one of these texts."""
        self.hanging = set()
        """Likewise, but the call fails only when its timeout is over."""
        self.standby = None
        """The member that confirms that it could take the set over."""
        self.handovers = []
        """The reason of each lease that the agent has revoked through another member."""
        self.confirms_locks = True
        """False stands for a node that cannot write, and therefore reports no token."""
        self.expires_leases = True
        """False stands for a cluster without a quorum, in which no lease expires."""
        self.until = {}
        """When each of the agent's leases expires."""
        self._is_cut = False
        self._sessions = []

    # ---- what other hosts and administrators do

    def enqueue(self, node, state=QueueStatus.WAITS, unit=None):
        """Add a host whose lease never expires to the end of a queue, and return that lease."""
        lease = self.store.grant(node)
        self.store.set(keys.place_of(unit or self._world.unit, lease), state, lease=lease)
        return lease

    def revoke(self, lease):
        self.store.revoke(lease)
        self._update_sessions()

    def revoke_first(self):
        self.revoke(self.queue()[0].lease)

    def queue(self, unit=None):
        lock = f"{keys.UNITS}{unit or self._world.unit}"
        return self.store._query(queries.Locks(lock.encode())).claims

    def order(self, unit=None):
        return [claim.node for claim in self.queue(unit)]

    def cut(self, _name, *, is_cut):
        self._is_cut = is_cut
        self.store.local_copy = self.store.copy() if is_cut else None
        self._update_sessions()

    def block_calls(self, _name, callers):
        assert not callers, "use `failing` or `hanging`"

    async def claims(self, unit):
        return self.queue(unit)

    async def get(self, key):
        item = self.store.item(key)
        return item and item.value

    async def put(self, key, value, lease):
        self.store.set(key, value, lease=lease)
        self._update_sessions()

    async def lease(self, verb, argument):
        if verb == "revoke":
            return self.revoke(argument)
        lease = self.store.grant(ttl_ms=argument)
        return self.store.leases()[lease]

    # ---- the agent's calls

    def answer(self, stream, method, asked):
        description = " ".join([method, *_keys_in(asked)])
        self._world.note(description)
        is_local = asked.get("stale") or method in _LOCAL_METHODS
        if any(text in description for text in self.failing):
            stream.reply(_NO_QUORUM)
        elif (self._is_cut and not is_local) or any(text in description for text in self.hanging):
            timeout_s = asked.get("timeout_ms", 1000) / 1000
            self._world.at(self._world.now + timeout_s, partial(stream.reply, _NO_QUORUM))
        elif method == "Session":
            self._open(stream, asked)
        else:
            stream.reply(self._result(method, asked))
        if method in _CHANGING_METHODS:
            self._update_sessions()

    def _result(self, method, asked):
        match method:
            case "GetVersion":
                return canned.version(node="node1", cluster_id=canned.CLUSTER_ID)
            case "GetStatus":
                return {"status": self.status}
            case "FindStandby":
                return {"node": self.standby}
            case "HandOver":
                self.handovers.append(asked["reason"])
                self._end(asked["lease"])
                return {"result": "yes"}
            case "Revoke":
                return {"existed": self._end(asked["lease"])}
            case "KeepAlive":
                return self._renew(asked["lease"], GRACE_S if asked.get("grace") else 0)
            case "ConfirmLocks":
                holders = {self.queue(unit)[0].lease for unit in asked["units"]}
                if holders != {asked["lease"]}:
                    return _lost(asked["lease"], "another host has a lock")
                return self._renew(asked["lease"])
        return self.store.answers[method](asked)

    def _open(self, stream, asked):
        lease = asked.get("resume") or self.store.grant(ttl_ms=asked.get("ttl_ms", 15_000))
        renewal = self._renew(lease)
        if isinstance(renewal, Error):
            stream.reply(renewal)
            return
        key = keys.place_of(self._world.unit, lease)
        if self.store.item(key) is None:
            self.store.set(key, b64decode(asked["process"]).decode(), lease=lease)
        session = _Session(stream, lease, renewal["ttl_ms"], key)
        self._sessions.append(session)
        stream.reply(renewal | {"direct": True}, continues=True)  # The position follows.
        self._schedule_renewal(session)

    def _schedule_renewal(self, session):
        def renew():
            if session.stream.is_closed or session not in self._sessions:
                return
            if not self._is_cut:
                self._renew(session.lease)
                self._update_sessions()
            self._schedule_renewal(session)

        self._world.at(self._world.now + 2 * tick(session.ttl_ms / 1000), renew)

    def _renew(self, lease, grace_s=0):
        stored = self.store.leases().get(lease)
        if stored is None:
            return _lost(lease, EXPIRED)
        until = self._world.now + stored.ttl_ms / 1000 + grace_s
        self.until[lease] = max(until, self.until.get(lease, 0))
        self._world.at(until, partial(self._expire, lease))
        return {"lease": lease, "ttl_ms": stored.ttl_ms, "until_ms": math.floor(until * 1000)}

    def _expire(self, lease):
        if self.expires_leases and self._world.now >= self.until[lease]:
            self._end(lease)
            self._update_sessions()

    def _end(self, lease):
        """End a lease that has expired, or that the agent has given up."""
        had_lock = [claim.lease for claim in self.queue()[:1]] == [lease]
        existed = self.store.revoke(lease)
        if had_lock and self.order()[:1] != ["node1"]:
            assert not self._world.running(), "the lock passes on while the set is running"
        return existed

    def _update_sessions(self):
        """Tell each session about a new position, a new deadline or its loss."""
        if self._is_cut:
            return
        leases = [claim.lease for claim in self.queue()]
        for session in list(self._sessions):
            lease = session.lease
            if lease not in leases:
                has_expired = self._world.now >= self.until[lease]
                session.stream.reply(_lost(lease, EXPIRED if has_expired else "it was revoked"))
                self._sessions.remove(session)
                continue
            until_ms = math.floor(self.until[lease] * 1000)
            reply = {"lease": lease, "ttl_ms": session.ttl_ms, "until_ms": until_ms, "direct": True}
            if leases[0] != lease:
                reply["waiting"] = leases.index(lease)
            elif self.confirms_locks:
                reply["token"] = self.store.item(session.key).created
            if reply != session.last_reply:
                session.last_reply = reply
                session.stream.reply(reply, continues=True)


def _lost(lease, reason):
    return Error(f"{LEASES}.Lost", {"lease": lease, "reason": reason})


def _keys_in(asked):
    """Yield the keys that a call reads, and a verb and a key for each of its changes."""
    for name in ("key", "prefix", "lock"):
        if name in asked:
            yield b64decode(asked[name]).decode()
    for operation in asked.get("then", ()):
        verb = "put" if "put" in operation else "delete"
        yield f"{verb} {b64decode(operation[verb]).decode()}"


class MemorySockets(BlockingNetwork):
    def __init__(self, machine):
        self._machine = machine
        self._streams = []
        self.has_signalled = False

    async def connect(self, path, deadline):
        self._streams.append(_Stream(self._machine))
        return Connection(path, self._streams[-1])

    async def sleep(self, seconds):
        self._machine.process.sleep(seconds)

    def close(self):
        for stream in self._streams:
            stream.is_closed = True


class _Stream:
    def __init__(self, machine):
        self._machine = machine
        self._replies = deque()
        self.files = []
        self.is_closed = False

    async def send(self, data, deadline):
        call = json.loads(data[:-1])
        method = call["method"].rpartition(".")[2]
        self._machine.world.nodes.answer(self, method, call["parameters"])
        return True

    def reply(self, reply, **flags):
        if isinstance(reply, Error):
            message = {"error": reply.name, "parameters": reply.parameters}
        else:
            message = {"parameters": reply, **flags}
        self._replies.append(json.dumps(message).encode() + b"\0")
        self._machine.sockets.has_signalled = True

    async def receive(self, deadline):
        while not self._replies:
            self._machine.process.sleep(deadline.left(), lambda: self._replies)
        return self._replies.popleft()

    def receive_now(self):
        return self._replies.popleft() if self._replies else None

    async def aclose(self):
        self.is_closed = True
