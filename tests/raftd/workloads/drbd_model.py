"""A model of two hosts with DRBD 8.4, which `Model.search` explores with the real disk rules.

There is no lock and no clock. Either host may try to promote at any time, and any step may be late,
which covers pauses and a lost quorum. Each host notices a broken link separately. Hosts crash and
lose their disk caches, disks fail and recover, and the store is restored from a backup.

The comments name the functions in Linux 6.1's drivers/block/drbd that each step follows. The model
assumes that DRBD saves its metadata atomically with its state, that the handshake is one step, and
that no administrator accepts a loss. `GAPS` has the faults that it leaves out by default.
"""

from collections import defaultdict, namedtuple
from functools import cache

from raftd.workloads import disk_rules as rules
from raftd.workloads.disk_rules import (
    CONSISTENT,
    DISKLESS,
    INCONSISTENT,
    OUTDATED,
    UNKNOWN,
    UP_TO_DATE,
    Listing,
    Repair,
    View,
)

GAPS = {
    "last instant": "the source's disk fails when only the target knows that the resync is over",
    "peer's cache": "the peer of a diskless primary loses its cache (drbd_process_write_request)",
    "no freeze": "DRBD is configured with `fencing resource-only`",
}
_BEHIND = {OUTDATED, INCONSISTENT}
_START = {
    "primary": False,
    "connected": True,
    "disk": UP_TO_DATE,
    "peer": UP_TO_DATE,
    "intact": False,
    "saved": (CONSISTENT, UNKNOWN),  # `disk` and `peer` after the next attach
    "crashed": False,  # It was primary when it lost its disk or its power.
    "ahead": 0,  # 2: it has a generation that the peer lacks. 1: it has missed the end of a resync.
    "complete": True,  # The disk has all acknowledged writes.
    "cached": False,  # Some of them are only in its volatile cache.
    "listed": True,  # None if the record is missing.
    # The state of each process: None, a word, or a pending write with the state that follows it.
    "daemon": None,
    "handler": None,
    "promotion": None,
    "was_missing": False,  # The running promotion began without a record.
}
_Fields = namedtuple("_Fields", _START)  # noqa: PYI024


class Violation(Exception):
    pass


class Host:
    """An immutable state. `_host` creates only one object for each, so that hashing is cheap."""

    def __init__(self, fields):
        vars(self).update(fields._asdict())
        # sanitize_state, with `fencing resource-and-stonith` and `on-no-data-accessible suspend-io`
        has_no_data = UP_TO_DATE not in {self.disk, self.peer}
        self.frozen = self.primary and (self.peer == UNKNOWN or has_no_data)
        link = rules.CONNECTED if self.connected else rules.CONNECTING
        self.view = View(link, self.primary, self.disk, self.peer, self.frozen, self.intact)
        self.set = cache(lambda **changes: _host(fields._replace(**changes)))
        self.change = cache(self._change)

    def _change(self, **changes):
        """Change DRBD's state and its metadata: _drbd_set_state and after_state_ch."""
        new = self.set(**changes)
        new = new.set(intact=new.intact and new.disk == CONSISTENT)
        if new.disk == DISKLESS:
            return new
        saved = (new.disk if new.disk in _BEHIND else CONSISTENT, UNKNOWN)
        if new.disk == UP_TO_DATE and new.peer in _BEHIND:
            saved = (UP_TO_DATE, OUTDATED)
        is_alone = new.primary and new.peer != UP_TO_DATE and not new.frozen
        ahead = new.ahead or 2 * is_alone
        is_flushed = (saved, ahead) != (self.saved, self.ahead)
        return new.set(saved=saved, ahead=ahead, cached=new.cached and not is_flushed)


_host = cache(Host)


@cache
def _relisted(host, listed):
    """A new revision of the record makes all pending writes fail."""
    pending = [each for each in ("daemon", "handler") if isinstance(getattr(host, each), tuple)]
    host = host.set(listed=listed, was_missing=False, **dict.fromkeys(pending))
    if isinstance(host.promotion, tuple):
        return host.set(promotion="promoted" if host.primary else None)
    return host


@cache
def _taken_down(host):
    crashed = host.crashed or (host.primary and host.disk != DISKLESS)
    host = host.set(primary=False, connected=False, disk=DISKLESS, peer=UNKNOWN, crashed=crashed)
    return host.set(intact=False, cached=False, daemon=None, handler=None, promotion=None)


@cache
def _listing(own, theirs):
    return rules.MISSING if own is None else Listing(own, theirs)


class Model:
    """Each step of host `a` yields its name, both hosts, and whether their connection is alive."""

    def __init__(self, faults="link crash disk leave", gap=None):
        """`faults` may also include "restore"."""
        self.enabled, self.gap = faults.split(), gap
        self.decide = cache(self._decide)
        self.repair = cache(rules.repair)

    def faults(self, a, b, alive):
        if alive and "link" in self.enabled:
            yield "the link breaks", a, b, False
        complete = a.complete and not a.cached
        if "crash" in self.enabled:
            yield "crashes", _taken_down(a).set(complete=complete), b, False
        is_last_instant = alive and (a.peer, b.disk) == (INCONSISTENT, UP_TO_DATE)
        may_fail = "disk" in self.enabled and (not is_last_instant or self.gap == "last instant")
        if may_fail and a.disk != DISKLESS:
            crashed = a.crashed or a.primary
            failed = a.change(disk=DISKLESS, crashed=crashed, complete=complete, cached=False)
            ahead = b.ahead or 2 * (a.primary and b.disk == UP_TO_DATE)
            told = b.change(peer=DISKLESS, cached=False, ahead=ahead) if alive else b
            yield "loses its disk", failed, told, alive
        is_in_sync = alive and a.disk == a.peer == b.disk == UP_TO_DATE
        if "leave" in self.enabled and a.primary and is_in_sync:  # conn_try_disconnect
            left = b.change(connected=False, disk=OUTDATED, peer=UNKNOWN)
            yield "is left cleanly", a.change(connected=False, peer=OUTDATED), left, False
        if "restore" in self.enabled and a.listed is not None:
            yield "the store is restored", _relisted(a, None), _relisted(b, None), alive

    def service(self, a, b, alive):
        if not a.primary or a.promotion or (a.frozen and self.gap != "no freeze"):
            return
        if a.connected and not _is_heard(a, b, alive):
            return
        here, there = a.disk == UP_TO_DATE, alive and b.disk in {UP_TO_DATE, INCONSISTENT}
        if here or (there and a.peer == b.disk == UP_TO_DATE):  # drbd_req_complete
            if not (a if here else b).complete:
                raise Violation("serves stale data")
            cached = there and b.complete and (here or self.gap == "peer's cache")
            peer = b.set(complete=b.complete and there, cached=cached)
            yield "acknowledges", a.set(complete=a.complete and here, cached=False), peer, alive
        yield "demotes", a.change(primary=False), b.set(cached=b.cached and not alive), alive

    def kernel(self, a, b, alive):
        if a.connected and not alive:
            peer = a.peer if a.peer in _BEHIND else UNKNOWN
            yield "notices the broken link", a.change(connected=False, peer=peer), b, False
        if a.cached:
            yield "flushes", a.set(cached=False), b, alive
        if not (a.connected or b.connected or b.primary or a.disk in {DISKLESS, INCONSISTENT}):
            yield from self.handshake(a, b)
        if alive and a.disk == UP_TO_DATE and a.peer in _BEHIND:
            yield from self.resync(a, b)

    def handshake(self, a, b):
        """drbd_uuid_compare and drbd_sync_handshake. DRBD ignores handlers that are running."""
        x, y = a.set(connected=True, handler=None), b.set(connected=True, handler=None)
        if b.disk == DISKLESS:  # sanitize_state
            if self.repair(None, b.view, must_stop=False) is not Repair.TAKE_DOWN:
                x, y = x.change(disk=UP_TO_DATE, peer=DISKLESS), y.set(peer=UP_TO_DATE)
                yield "connects to a diskless peer", x, y, True
            return
        if a.ahead == b.ahead == 2 and b.disk != INCONSISTENT:
            raise Violation("split-brain")
        wins_tie = a.ahead == b.ahead and (b.crashed if a.primary else a.crashed)
        if b.disk == INCONSISTENT or a.ahead > b.ahead or wins_tie:
            y = y.change(disk=b.disk if b.disk in _BEHIND else OUTDATED, peer=UP_TO_DATE)
            yield "connects as the source", x.change(disk=UP_TO_DATE, peer=OUTDATED), y, True
        elif b.ahead or b.crashed:
            return
        elif a.frozen and b.disk == CONSISTENT:  # receive_state completes the frozen writes.
            x, y = a.set(ahead=2, handler=None), b.set(complete=b.complete and bool(a.promotion))
            yield "rejects a rebooted peer", x, y, False
        else:
            y = y.set(complete=a.complete) if a.primary else y
            x, y = (each.change(disk=UP_TO_DATE, peer=UP_TO_DATE) for each in (x, y))
            yield "connects", x, y, True

    def resync(self, a, b):
        if a.peer == OUTDATED:  # drbd_start_resync
            allows, write = rules.before_resync(_listing(a.listed, b.listed), a.view)
            if not allows:
                yield "refuses the resync", a, b, False
                return
            if b.complete and not a.complete:
                raise Violation("overwrites the current copy")
            a, b = (_relisted(a, write.me), _relisted(b, write.peer)) if write else (a, b)
            b = b.change(disk=INCONSISTENT, complete=False, cached=False, ahead=0)
            yield "begins the resync", a.change(peer=INCONSISTENT), b, True
        elif b.disk == INCONSISTENT:
            b = b.change(disk=UP_TO_DATE, complete=a.complete, crashed=False)
            yield "has sent all blocks", a.set(ahead=1), b, True
        elif b.disk == UP_TO_DATE:
            yield "finishes the resync", a.change(peer=UP_TO_DATE, ahead=0, crashed=False), b, True

    def _decide(self, host, peer_listed):
        """Return the steps in which a process reads the record and looks at DRBD."""
        due = [("daemon", "relist", None)] if host.daemon is None else []
        needs_fence = host.peer == UNKNOWN and (host.primary or host.promotion == "allowed")
        if needs_fence and host.handler is None and host.disk in {UP_TO_DATE, CONSISTENT}:
            due.append(("handler", "fence_peer", "allowed"))
        if host.promotion is None and not host.primary:
            due.append(("promotion", "before_promotion", "allowed"))
        if host.promotion == "promoted":
            due.append(("promotion", "after_promotion", None))
        steps = []
        for process, rule, then in due:
            listing = _listing(host.listed, peer_listed)
            options = {"was_missing": host.was_missing} if rule == "after_promotion" else {}
            allows, write = getattr(rules, rule)(listing, host.view, **options)
            if allows and (write or rule != "relist"):
                changes = {process: (write, then) if write else then}
                changes |= {"was_missing": not listing.exists} if rule == "before_promotion" else {}
                steps.append((rule, host.set(**changes)))
            elif rule == "after_promotion" and not host.frozen:
                steps.append(("undoes the promotion", host.change(primary=False, promotion=None)))
        return steps

    def processes(self, a, b, alive):
        for name, host in self.decide(a, b.listed):
            yield name, host, b, alive
        for process in ("daemon", "handler", "promotion"):
            if type(pending := getattr(a, process)) is tuple:
                write, then = pending
                host = _relisted(a, write.me).set(**{process: then})
                yield f"{process} writes", host, _relisted(b, write.peer), alive
        if a.handler == "allowed":  # conn_try_outdate_peer
            disk = UP_TO_DATE if a.disk == CONSISTENT else a.disk
            yield "handler exits", a.change(handler=None, peer=OUTDATED, disk=disk), b, alive
        if a.promotion == "allowed":  # drbd_set_role and is_valid_state
            yield "fails to promote", a.set(promotion=None), b, alive
            has_data = a.disk != OUTDATED and UP_TO_DATE in {a.disk, a.peer}
            may = _is_heard(a, b, alive) and not b.primary if a.connected else a.peer in _BEHIND
            if has_data and may:
                peer = b.set(ahead=b.ahead or 2 * (a.disk == DISKLESS))
                yield "is promoted", a.change(primary=True, promotion="promoted"), peer, alive

    def repairs(self, a, b, alive):
        """The set may have to stop at any time."""
        repair = self.repair(_listing(a.listed, b.listed), a.view, must_stop=True)
        if repair is Repair.ABANDON:  # drbd_adm_resume_io
            done = rules.ABANDONING[: rules.ABANDONING.index("resume")]
            down = _taken_down(a).set(intact=a.view.is_good)
            down = down if "detach" in done else down.set(ahead=2)
            yield "abandons", down, b if "kill" in done else b.set(complete=False), False
        elif repair is Repair.TAKE_DOWN and a.connected:
            yield "is taken down", _taken_down(a), b, False
        elif a.disk == DISKLESS and not a.primary and not a.connected:  # drbd_adm_attach
            yield "attaches", a.change(disk=a.saved[0], peer=a.saved[1], handler=None), b, False

    def search(self):
        """Visit all states, and return their number. Raise Violation with the shortest trace to a
        lost write, a split-brain, or a state that cannot recover without an administrator."""
        start = (_host(_Fields(**_START)),) * 2 + (True,)
        states, numbers, parents, sources = [start], {start: 0}, [None], defaultdict(list)
        kinds = (self.faults, self.service, self.kernel, self.processes, self.repairs)

        def violation(what, number):
            trace = []
            while number:
                number, host, step = parents[number]
                trace.append(f"{'AB'[host]}: {step}")
            return Violation(f"{what}, after {'; '.join(reversed(trace))}")

        for number, state in enumerate(states):
            try:
                for host, kind in ((host, kind) for host in (0, 1) for kind in kinds):
                    for step, a, b, alive in kind(state[host], state[1 - host], state[2]):
                        if (target := numbers.get((a, b, alive))) is None:
                            target = numbers[a, b, alive] = numbers[b, a, alive] = len(states)
                            states.append((b, a, alive) if host else (a, b, alive))
                            parents.append((number, host, step))
                        if kind is not kinds[0]:
                            sources[target].append(number)
            except Violation as error:
                raise violation(error, number) from None
        recovering = [0]
        for number in recovering:
            recovering += sources.pop(number, ())
        if stuck := set(range(len(states))).difference(recovering):
            raise violation("never recovers", min(stuck))
        return len(states)


def _is_heard(a, b, alive):
    """A request cannot overtake the message that the resync is over."""
    return alive and (a.disk, b.peer) != (UP_TO_DATE, INCONSISTENT)
