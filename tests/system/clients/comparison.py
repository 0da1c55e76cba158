"""`Comparison` sends each request to etcd and to raftd, and asserts that the responses are equal.

It learns which revision of raftd belongs to each of etcd, and translates requests and responses.
"""

from bisect import bisect_right
from collections import Counter
from itertools import zip_longest

from tests.raftd.etcd.clients import revision_of
from tests.system.clients.random_requests import FUTURE, KEYS, LEASES

EVERYTHING = {"key": b"\0", "range_end": b"\0"}


class Comparison:
    def __init__(self, etcd, raftd):
        self._etcd, self._raftd = etcd, raftd
        self.revisions, self._own = [], []
        self.seen = Counter()
        """How often each method has succeeded, and each error and event has occurred."""
        self._watches = []
        self._compacted = None
        for client in (etcd, raftd):
            for lease in LEASES:
                client.outcome("LeaseRevoke", ID=lease)
            client.call("DeleteRange", **EVERYTHING)
        self.ask("Put", {"key": b"a"})

    def ask(self, method, request):
        expected = _outcome(self._etcd, method, request)
        found = _outcome(self._raftd, method, self._for_raftd(request))
        if (
            "header" in expected
            and "header" in found
            and revision_of(expected) not in self.revisions
        ):
            self.revisions.append(revision_of(expected))
            self._own.append(revision_of(found))
        self._check(found, expected, (method, request))
        assert getattr(self._raftd, "status", 0) == getattr(self._etcd, "status", 0)
        self.seen[expected[1] if isinstance(expected, tuple) else method] += 1
        return expected

    def compact(self, revision):
        self.finish_watches()  # or etcd's answers would depend on how far they have come
        if "header" in self.ask("Compact", {"revision": revision}):
            self._compacted = revision

    def watch(self, request):
        if request.get("start_revision", 0) == self._compacted:
            return  # etcd 3.5.16 has lost the previous values, and may have lost deletions
        expected = self._etcd.stream("Watch", {"create_request": request})
        found = self._raftd.stream("Watch", {"create_request": self._for_raftd(request)})
        created = next(expected)
        self._check(next(found), created, request)
        if "canceled" not in created:
            self._watches.append((request, expected, found))

    def finish_watches(self):
        """Give each watch a last event, and compare all that it has got."""
        put = self.ask("Txn", {"success": [{"request_put": {"key": key}} for key in KEYS]})
        deleted = self.ask("DeleteRange", EVERYTHING)
        while self._watches:
            request, expected, found = self._watches.pop()
            last = revision_of(put if request.get("filters") == ["NODELETE"] else deleted)
            events = _events(expected, last)
            own = _events(found, self._own[self.revisions.index(last)])
            for pair in zip_longest(own, events):
                self._check(*pair, request)
            self.seen["events"] += len(events)

    def _for_raftd(self, value, name=""):
        if isinstance(value, dict):
            return {key: self._for_raftd(each, key) for key, each in value.items()}
        if isinstance(value, list):
            return [self._for_raftd(each) for each in value]
        if name.endswith(("revision", "rev")) and value != FUTURE:
            return self._own[self.revisions.index(value)]
        return value

    def _check(self, found, expected, request):
        found, expected = _plain(found, self._own), _plain(expected, self.revisions)
        assert found == expected, f"{request}\nraftd: {found}\netcd:  {expected}"


def _outcome(client, method, request):
    if method == "LeaseKeepAlive":
        return next(client.stream(method, request))
    return client.outcome(method, **request)


def _events(responses, last):
    """How revisions are grouped into responses is a matter of timing."""
    events = []
    for response in responses:
        if "canceled" in response:
            return [*events, response]
        events += [each | {"watch_id": response.get("watch_id")} for each in response["events"]]
        if int(events[-1]["kv"]["mod_revision"]) >= last:
            break
    return events


def _plain(value, revisions, name=""):
    """`value` with positions in `revisions` for revisions, and without what may differ."""
    if name == "header":  # inside a transaction, it has only a revision, which differs
        position = bisect_right(revisions, int(value.get("revision", 0)))
        return sorted(value), "cluster_id" in value and position
    if name.endswith(("revision", "rev")):
        return revisions.index(int(value))
    if name in {"keys", "leases"}:
        return sorted(value, key=str)
    if isinstance(value, list):
        return [_plain(each, revisions) for each in value]
    if not isinstance(value, dict):
        return value
    if "grantedTTL" in value:
        value = value | {"TTL": 0 <= int(value["grantedTTL"]) - int(value["TTL"]) < 300}
    return {key: _plain(each, revisions, key) for key, each in value.items()}
